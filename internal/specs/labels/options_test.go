package labels

import (
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/container"
)

// TestEachLabelHasItsField parses the example of each row. It must set one field of Options, and no other row's.
func TestEachLabelHasItsField(t *testing.T) {
	set := map[string]string{}
	for _, l := range All() {
		o := Parse(map[string]string{l.Name: l.Example})
		if err := o.Err(l.Name); err != nil {
			t.Errorf("the example of %s: %v", l.Name, err)
		}
		v := reflect.ValueOf(*o)
		for i := range v.NumField() {
			if name := v.Type().Field(i).Name; v.Type().Field(i).IsExported() && !v.Field(i).IsZero() {
				if set[name] != "" {
					t.Errorf("%s and %s set the field %s", set[name], l.Name, name)
				}
				set[name] = l.Name
			}
		}
	}
	for f := range reflect.TypeFor[Options]().Fields() {
		if f.IsExported() && set[f.Name] == "" {
			t.Errorf("no label sets the field %s", f.Name)
		}
	}
	if len(set) != len(table) {
		t.Errorf("%d labels set %d fields", len(table), len(set))
	}
}

func TestValues(t *testing.T) {
	long := func(entry string, n int) string { return strings.Repeat(entry+",", n-1) + entry }
	for _, c := range []struct {
		label, value string
		want         string // of the field; "": the value is refused
	}{
		{Affinity, "cookie", ""},
		{Fence, "30s", "30s"}, {Fence, "24h", "24h0m0s"}, {Fence, "25h", ""}, {Fence, "999ms", ""}, {Fence, "1", ""}, {Fence, "", ""},
		{IP, "10.0.1.50, fd00::7", "[10.0.1.50 fd00::7]"}, {IP, "fe80::1%eth0", ""}, {IP, "10.0.1.0/24", ""}, {IP, long("10.0.0.1", 65), ""},
		{PublishProxy, "2", ""}, {PublishProxy, "v1", "1"},
		{PublishSources, "10.1.2.3,10.0.0.0/8,fd00::1/8", "[10.0.0.0/8 fd00::/8]"}, {PublishSources, "::ffff:10.0.0.0/104", ""},
		{PublishFloat, "192.0.2.50, fd00::50/64", "[192.0.2.50/32 fd00::50/64]"}, {PublishFloat, "127.0.0.1", ""}, {PublishFloat, "192.0.2.50/0", ""},
		{PublishAddress, "192.0.2.7:80, 192.0.2.8", "[192.0.2.7:80/tcp 192.0.2.8]"}, {PublishAddress, "[::1]:80", ""}, {PublishAddress, "192.0.2.7/tcp", ""},
		{RebootWindow, "03:00-05:00", ""}, {RebootWindow, "S 03:00-05:00", ""}, {RebootWindow, "Sun", ""}, {RebootWindow, "Sun 03:00-05:00 Mars", ""},
		{Rebalance, "1000", "1000"}, {Rebalance, "0", ""}, {Rebalance, "1001", ""},
		{RestartUnhealthy, "Yes", "true"}, {RestartUnhealthy, "OFF", "false"}, {RestartUnhealthy, "ture", ""}, {RestartUnhealthy, "", ""},
		{Weight, "web=0", "{web 0}"}, {Weight, "web=101", ""}, {Weight, "=10", ""}, {Weight, "web", ""},
		{SecretEnv, "DB_PASSWORD=db", "[{DB_PASSWORD db}]"}, {SecretEnv, "A=a, B=/etc/k=v,C=a", "[{A a} {B /etc/k=v} {C a}]"},
		{SecretEnv, "", ""}, {SecretEnv, "A", ""}, {SecretEnv, "A=", ""}, {SecretEnv, "=a", ""}, {SecretEnv, "A B=a", ""}, {SecretEnv, "1A=a", ""},
		{SecretEnv, "A=a,A=b", ""}, {SecretEnv, "A=a,,B=b", ""},
		{Privileged, "True", "true"}, {Privileged, "yes", ""}, {PID, "container:x", ""}, {PID, "HOST", "true"},
		{Devices, "fuse", ""}, {Devices, "/dev/a:b", ""}, {Devices, "/dev/a:/b:x", ""}, {Devices, "/dev/a:/b:r:r", ""}, {Devices, long("/a", 257), ""},
		{Registry, "a:1,,b:2", "[a:1 b:2]"},
		{Underlay, "ipsec", ""},
	} {
		o := Parse(map[string]string{c.label: c.value, "other": "x", "skep.unknown": "x"})
		var got string
		if err := o.Err(c.label); err == nil {
			row, _ := find(c.label)
			got = fmt.Sprint(reflect.Indirect(reflect.ValueOf(*o).FieldByName(field(t, row))))
		} else if !strings.Contains(err.Error(), c.label) {
			t.Errorf("the error does not name %s: %v", c.label, err)
		}
		if got != c.want {
			t.Errorf("%s=%.40q: got %q, want %q (%v)", c.label, c.value, got, c.want, o.Err(c.label))
		}
	}
}

// field returns the name of the field that a label sets.
func field(t *testing.T, l Label) string {
	v := reflect.ValueOf(*Parse(map[string]string{l.Name: l.Example}))
	for i := range v.NumField() {
		if !v.Field(i).IsZero() {
			return v.Type().Field(i).Name
		}
	}
	t.Fatalf("%s sets no field", l.Name)
	return ""
}

func TestDevices(t *testing.T) {
	got := Parse(map[string]string{Devices: "/dev/fuse,/dev/a:/dev/b:r,acme.com/gpu=0"}).Devices
	want := DeviceList{CDI: []string{"acme.com/gpu=0"}, Paths: []container.DeviceMapping{
		{PathOnHost: "/dev/fuse", PathInContainer: "/dev/fuse", CgroupPermissions: "rwm"}, {PathOnHost: "/dev/a", PathInContainer: "/dev/b", CgroupPermissions: "r"},
	}}
	if d := cmp.Diff(want, got); d != "" {
		t.Error(d)
	}
}

// TestAnInvalidLabelDoesNotHideOthers: a stored object may have a label that a newer release refuses.
func TestAnInvalidLabelDoesNotHideOthers(t *testing.T) {
	o := Parse(map[string]string{Fence: "soon", Rebalance: "2", Allow: "privileged,flying", IP: "x"})
	if o.Rebalance != 2 || o.Fence != 0 || o.Err(Rebalance) != nil || o.Err(Fence) == nil || len(o.Errs(Service)) != 2 || len(o.Errs(Engine)) != 1 {
		t.Errorf("%+v", o)
	}
	if len(o.Allow) == 0 || o.Allow[0] != AllowPrivileged {
		t.Errorf("an unknown permission hides the others: %v", o.Allow)
	}
}

func TestDurationsTakeDays(t *testing.T) {
	for _, l := range All() {
		value := "0d5m"
		if l.Name == Schedule || l.Name == Backup {
			value = "@every 2d"
		} else if !strings.HasPrefix(l.Values, "Duration") {
			continue
		}
		all := map[string]string{l.Name: value}
		if err := Parse(all).Err(l.Name); err != nil {
			t.Errorf("%v: %v", all, err)
		}
	}
}

func TestTimezoneAppliesToTimesWithoutAZone(t *testing.T) {
	for _, c := range []struct{ backup, window, want string }{
		{"@daily", "02:00-03:00", "Asia/Tokyo, CRON_TZ=Asia/Tokyo @daily, Asia/Tokyo"},
		{"CRON_TZ=UTC @daily", "02:00-03:00 UTC", "Asia/Tokyo, CRON_TZ=UTC @daily, UTC"},
	} {
		o := Parse(map[string]string{Timezone: "Asia/Tokyo", Schedule: "@daily", Backup: c.backup, FollowWindow: c.window})
		if got := fmt.Sprintf("%s, %s, %s", o.Timezone, o.Backup, o.FollowWindow.zone); got != c.want {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}

func TestARenamedLabelIsRefusedWithItsNewName(t *testing.T) {
	for old, name := range map[string]string{"skep.schedule.zone": Timezone, "skep.backup.pause": BackupFreezeLimit} {
		if err := Check(Service, map[string]string{old: "x"}, nil); err == nil || !strings.Contains(err.Error(), "now called "+name) {
			t.Errorf("%s: %v", old, err)
		}
	}
}

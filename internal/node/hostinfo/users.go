package hostinfo

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/moby/sys/user"

	"github.com/skep-dev/skep/internal/errs"
)

// Users maps the user and group ids of containers to those of the host. The zero value means no remapping.
type Users struct{ user.IdentityMapping }

// remapUser is the user whose subordinate ids "default" uses, as in dockerd.
const remapUser = "dockremap"

const subIDCount = 65536 // subordinate ids in a new range

// ParseUsers parses --userns-remap: USER, USER:GROUP (names or numbers) or default. Containers use the ranges
// of that user and group in /etc/subuid and /etc/subgid.
func ParseUsers(value string) (Users, error) { return parseUsers(value, "/etc/subuid", "/etc/subgid") }

func parseUsers(value, subuid, subgid string) (Users, error) {
	if value == "" {
		return Users{}, nil
	}
	name, group, hasGroup := strings.Cut(value, ":")
	if value == "default" {
		name = remapUser
		if err := ensureRemapUser(); err != nil {
			return Users{}, fmt.Errorf("--userns-remap=default: %w", err)
		}
	}
	u, err := lookup(name, user.LookupUser, user.LookupUid)
	if err != nil {
		return Users{}, errs.Invalidf("--userns-remap=%s: no user %q", value, name)
	}
	owner, gid := u.Name, u.Gid
	if hasGroup {
		g, err := lookup(group, user.LookupGroup, user.LookupGid)
		if err != nil {
			return Users{}, errs.Invalidf("--userns-remap=%s: no group %q", value, group)
		}
		owner, gid = g.Name, g.Gid
	}
	var m Users
	if m.UIDMaps, err = subRanges(subuid, u.Name, strconv.Itoa(u.Uid)); err != nil {
		return m, err
	}
	// Released versions of skep look up the user's gid in subgid even if a group is given. The group's own gid is only
	// the fallback, so that an upgrade does not change the mapping.
	m.GIDMaps, err = subRanges(subgid, owner, strconv.Itoa(u.Gid))
	if err != nil && gid != u.Gid {
		m.GIDMaps, err = subRanges(subgid, owner, strconv.Itoa(gid))
	}
	return m, err
}

func lookup[T any](nameOrID string, byName func(string) (T, error), byID func(int) (T, error)) (T, error) {
	if id, err := strconv.Atoi(nameOrID); err == nil {
		return byID(id)
	}
	return byName(nameOrID)
}

// subRanges returns an owner's ranges in a subordinate id file, mapped to consecutive container ids from 0.
func subRanges(file, name, id string) ([]user.IDMap, error) {
	found, err := user.ParseSubIDFileFilter(file, func(s user.SubID) bool { return s.Name == name || s.Name == id })
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	var all []user.IDMap
	next := int64(0)
	for _, s := range found {
		all = append(all, user.IDMap{ID: next, ParentID: s.SubID, Count: s.Count})
		next += s.Count
	}
	if next == 0 {
		return nil, errs.Invalidf("%s has no range for %s, which --userns-remap is to use; a line like %[2]s:231072:%[3]d gives one", file, name, subIDCount)
	}
	return all, nil
}

// ensureRemapUser creates remapUser and its subordinate id ranges if they are missing.
func ensureRemapUser() error {
	if _, err := user.LookupUser(remapUser); err != nil {
		if out, err := exec.Command("useradd", "--system", "--no-create-home", "--shell", "/bin/false", "--user-group", remapUser).CombinedOutput(); err != nil {
			return fmt.Errorf("useradd %s: %w: %s", remapUser, err, out)
		}
	}
	for _, file := range []string{"/etc/subuid", "/etc/subgid"} {
		usedRanges, err := user.ParseSubIDFile(file)
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
		if slices.ContainsFunc(usedRanges, func(s user.SubID) bool { return s.Name == remapUser }) {
			continue
		}
		from := int64(100000)
		for _, s := range usedRanges {
			from = max(from, s.SubID+s.Count)
		}
		f, err := os.OpenFile(file, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o644)
		if err != nil {
			return err
		}
		_, err = fmt.Fprintf(f, "%s:%d:%d\n", remapUser, from, subIDCount)
		if err := errors.Join(err, f.Close()); err != nil {
			return err
		}
	}
	return nil
}

// Remapped reports whether the ids of containers are remapped.
func (u Users) Remapped() bool { return !u.Empty() }

// Start starts a process in a new user namespace with this mapping, which owns the other new namespaces in
// flags. The process stops before its first instruction and only exists so that its namespaces can be opened.
// The caller must be locked to its thread, and must kill the process and wait for it.
func (u Users) Start(flags uintptr) (*os.Process, error) {
	convert := func(from []user.IDMap) (all []syscall.SysProcIDMap) {
		for _, m := range from {
			all = append(all, syscall.SysProcIDMap{ContainerID: int(m.ID), HostID: int(m.ParentID), Size: int(m.Count)})
		}
		return all
	}
	p, err := os.StartProcess("/proc/self/exe", []string{"namespace"}, &os.ProcAttr{Sys: &syscall.SysProcAttr{
		Ptrace: true, Pdeathsig: syscall.SIGKILL, Cloneflags: syscall.CLONE_NEWUSER | flags,
		UidMappings: convert(u.UIDMaps), GidMappings: convert(u.GIDMaps), GidMappingsEnableSetgroups: true,
	}})
	if err != nil {
		return nil, fmt.Errorf("user namespace: %w", err)
	}
	return p, nil
}

// Open creates a user namespace with this mapping. It exists as long as the file is open or a process is in
// it.
func (u Users) Open() (*os.File, error) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	p, err := u.Start(0)
	if err != nil {
		return nil, err
	}
	ns, err := os.Open(fmt.Sprintf("/proc/%d/ns/user", p.Pid))
	_ = p.Kill()
	_, _ = p.Wait()
	if err != nil {
		return nil, fmt.Errorf("user namespace: %w", err)
	}
	return ns, nil
}

package install

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// TestPackageHasTheFilesOfInstall checks that a package has the same files, at the package manager's
// paths. With a package, install and uninstall are refused.
func TestPackageHasTheFilesOfInstall(t *testing.T) {
	var out bytes.Buffer
	p, local := place(t, &out), place(t, &out)
	if err := errors.Join(p.WritePackage(), local.Install()); err != nil {
		t.Fatal(err)
	}
	var want []string
	for _, path := range files(t, local.Root) {
		if path != skep && path != skepd && path != settings && path != manifest {
			want = append(want, inPackage(path))
		}
	}
	slices.Sort(want)
	if have := slices.Sorted(slices.Values(files(t, p.Root))); !slices.Equal(have, want) {
		t.Errorf("the package has\n%s\nwant\n%s", strings.Join(have, "\n"), strings.Join(want, "\n"))
	}
	unit, err := os.ReadFile(filepath.Join(p.Root, inPackage(service)))
	if err != nil || !bytes.Contains(unit, []byte("\nExecStart=/usr/bin/skep")) {
		t.Errorf("the package's unit = %s, %v; want ExecStart=/usr/bin/skep", unit, err)
	}
	if err := p.Install(); err == nil || !strings.Contains(err.Error(), "installed as a package") {
		t.Errorf("install beside the package: %v", err)
	}
	if err := p.Uninstall(); err == nil || !strings.Contains(err.Error(), "installed as a package") {
		t.Errorf("uninstall of the package: %v", err)
	}
}

// TestThePackageReplacesInstall checks that the settings of 'skep install' and the files that the operator
// has changed are kept and stay in effect.
func TestThePackageReplacesInstall(t *testing.T) {
	var out bytes.Buffer
	p := place(t, &out)
	if err := p.Replace(); err != nil || out.Len() > 0 {
		t.Errorf("Replace without an installation: %v, want no error or output; output: %s", err, out.String())
	}
	if err := errors.Join(p.Install(), p.WritePackage()); err != nil {
		t.Fatal(err)
	}
	packaged := place(t, &out)
	if err := packaged.WritePackage(); err != nil {
		t.Fatal(err)
	}
	want := append(files(t, packaged.Root), settings)
	slices.Sort(want)
	if err := p.Replace(); err != nil {
		t.Fatal(err)
	}
	if have := slices.Sorted(slices.Values(files(t, p.Root))); !slices.Equal(have, want) {
		t.Errorf("remaining files:\n%s\nwant\n%s", strings.Join(have, "\n"), strings.Join(want, "\n"))
	}

	changed := place(t, &out)
	if err := changed.Install(); err != nil {
		t.Fatal(err)
	}
	const mine = "[Service]\nExecStart=/usr/local/bin/skep daemon --data-root /big\n"
	if err := errors.Join(os.WriteFile(filepath.Join(changed.Root, service), []byte(mine), 0o644), changed.WritePackage(), changed.Replace()); err != nil {
		t.Fatal(err)
	}
	if got, err := os.ReadFile(filepath.Join(changed.Root, service)); err != nil || string(got) != mine {
		t.Errorf("the operator's unit is %q, %v", got, err)
	}
	if to, err := os.Readlink(filepath.Join(changed.Root, skep)); err != nil || to != "/usr/bin/skep" {
		t.Errorf("the unit's program links to %q, %v; want /usr/bin/skep", to, err)
	}
}

// TestCertificates connects a client and a server with the generated certificates.
func TestCertificates(t *testing.T) {
	dir := t.TempDir()
	for range 2 { // the second time they are kept
		if err := writeCertificates(dir, []string{"docker"}); err != nil {
			t.Fatal(err)
		}
	}
	load := func(who string) (tls.Certificate, *x509.CertPool) {
		cert, err := tls.LoadX509KeyPair(filepath.Join(dir, who, "cert.pem"), filepath.Join(dir, who, "key.pem"))
		if err != nil {
			t.Fatal(err)
		}
		ca, err := os.ReadFile(filepath.Join(dir, who, "ca.pem"))
		if err != nil {
			t.Fatal(err)
		}
		pool := x509.NewCertPool()
		pool.AppendCertsFromPEM(ca)
		return cert, pool
	}
	serverCert, clients := load("server")
	clientCert, servers := load("client")
	near, far := net.Pipe()
	defer near.Close()
	done := make(chan error, 1)
	go func() {
		server := tls.Server(far, &tls.Config{Certificates: []tls.Certificate{serverCert}, ClientCAs: clients, ClientAuth: tls.RequireAndVerifyClientCert})
		_, err := server.Write([]byte("x"))
		done <- errors.Join(err, far.Close())
	}()
	client := tls.Client(near, &tls.Config{Certificates: []tls.Certificate{clientCert}, RootCAs: servers, ServerName: "docker"})
	if _, err := io.ReadFull(client, make([]byte, 1)); err != nil {
		t.Error(err)
	}
	if err := <-done; err != nil {
		t.Error(err)
	}
}

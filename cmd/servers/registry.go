package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"time"

	"github.com/olareg/olareg"
	"github.com/olareg/olareg/config"
)

// runRegistry runs an image registry that stores its data in /var/lib/registry. If there is a certificate at
// /run/secrets/registry.pem, the registry uses TLS, and serves only clients with a certificate from the same
// CA or a password that a client with such a certificate has registered.
func runRegistry(ctx context.Context) error {
	l, err := net.Listen("tcp", ":5000")
	if err != nil {
		return err
	}
	return serveRegistry(ctx, l, "/var/lib/registry", "/run/secrets/registry.pem")
}

// serveRegistry serves until ctx ends, then gives requests in flight up to 5 s to finish.
func serveRegistry(ctx context.Context, l net.Listener, data, certFile string) error {
	enabled, log := true, slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))
	registry := olareg.New(config.Config{
		Storage: config.ConfigStorage{StoreType: config.StoreDir, RootDir: data},
		API:     config.ConfigAPI{DeleteEnabled: &enabled, Manifest: config.ConfigAPIManifest{SparseIndex: &enabled}}, // an index may lack the manifests of other platforms

		Log: log,
	})
	server := &http.Server{Handler: registry, ReadHeaderTimeout: 10 * time.Second, IdleTimeout: 2 * time.Minute, MaxHeaderBytes: 64 << 10}
	var err error
	if server.TLSConfig, err = tlsConfig(certFile); err != nil {
		return errors.Join(err, registry.Close())
	}
	if server.TLSConfig != nil {
		// The second certificate of the chain is the CA's.
		logins, err := loadLogins(data, server.TLSConfig.Certificates[0].Certificate[1], log)
		if err != nil {
			return errors.Join(err, registry.Close())
		}
		server.Handler = logins.guard(registry)
	}
	done := make(chan error, 1)
	go func() {
		<-ctx.Done()
		shutdownCtx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		done <- errors.Join(server.Shutdown(shutdownCtx), server.Close())
	}()
	if server.TLSConfig != nil {
		err = server.ServeTLS(l, "", "")
	} else {
		err = server.Serve(l)
	}
	if errors.Is(err, http.ErrServerClosed) {
		err = <-done
	}
	return errors.Join(err, registry.Close())
}

// tlsConfig reads the certificate, its key and the CA from a PEM file. If the file does not exist, it returns
// nil, and the registry serves plain HTTP. Client certificates are optional, because guard also accepts a
// password.
func tlsConfig(file string) (*tls.Config, error) {
	pem, err := os.ReadFile(file)
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	certificate, err := tls.X509KeyPair(pem, pem)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	if len(certificate.Certificate) < 2 {
		return nil, fmt.Errorf("%s: the CA's certificate is missing", file)
	}
	clientCAs := x509.NewCertPool()
	clientCAs.AppendCertsFromPEM(pem)
	return &tls.Config{Certificates: []tls.Certificate{certificate}, ClientCAs: clientCAs, ClientAuth: tls.VerifyClientCertIfGiven}, nil
}

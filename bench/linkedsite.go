package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// linkedPages is the number of links on the first page of linkedSite.
const linkedPages = 200

const linkedDockerfile = "FROM " + imageName + "\nCOPY pages /www\nCOPY index.html /www/\n" +
	`CMD ["busybox", "httpd", "-f", "-h", "/www"]` + "\n"

const linkedStack = `services:
  web:
    build: .
    deploy: {labels: {skep.http.host: site.test, skep.http.port: "80", skep.http.tls: "off"}}
`

// linkedSite measures the deploy of a changed line in a site whose first page has many links, beside an earlier skep.
func linkedSite(ctx context.Context, b *bench) error {
	if peer := os.Getenv("PEER"); peer == "" || peer == "no" {
		return errors.New("name an earlier skep with PEER=FILE")
	}
	b.paired = true

	dir, err := os.MkdirTemp("", "skep-bench-linked-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)

	project := filepath.Join(dir, "shop")
	index, err := writeLinkedSite(project)
	if err := cmp.Or(err, b.swarms(ctx, 1, 1)); err != nil {
		return err
	}

	version := 0
	change := func(s *side) (seconds float64, err error) {
		version++
		if err := write(project, "index.html", fmt.Sprintf("%s<p>Version %d</p>\n", index, version)); err != nil {
			return 0, err
		}

		began := time.Now()
		_, err = s.runCLI(ctx, s.hosts[0], deployArgs(project)...)
		return time.Since(began).Seconds(), err
	}

	for _, s := range b.sides() {
		if _, err := s.runCLI(ctx, s.hosts[0], "gateway", "enable", "--no-acme"); err != nil {
			return err
		}
		if _, err := change(s); err != nil { // it creates the service
			return fmt.Errorf("%s: %w", s.name, err)
		}
	}

	return b.each(ctx, func(_ int, s *side) error {
		seconds, err := change(s)
		if err == nil {
			b.record(s, "linked-site-changed-line", "s", seconds)
		}
		return err
	})
}

// writeLinkedSite writes the files of the site but for its first page, whose text it returns.
func writeLinkedSite(project string) (index string, err error) {
	pages := filepath.Join(project, "pages")
	err = errors.Join(
		write(project, "Dockerfile", linkedDockerfile), write(project, "compose.yaml", linkedStack),
		write(pages, "robots.txt", "User-agent: *\nDisallow: /admin/\n"),
		write(pages, "app.js", strings.Repeat("console.log(1);\n", 5000)),
		write(pages, "site.css", "p { margin: 0 }\n"),
	)

	index = `<link rel="stylesheet" href="/site.css"><script src="/app.js"></script>` + "\n"
	for n := range linkedPages {
		section, name := fmt.Sprintf("%c", 'a'+n%8), fmt.Sprint(n, ".html")
		index += fmt.Sprintf("<a href=\"/%s/%s\">Page %d</a>\n", section, name, n)
		err = cmp.Or(err, write(filepath.Join(pages, section), name, strings.Repeat("<p>Some text.</p>\n", 500)))
	}

	return index, err
}

package containers

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/netip"
	"strings"
	"time"

	"github.com/distribution/reference"
	"mvdan.cc/sh/v3/interp"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/limit/poll"
)

const webserverProgram = "webserver"

// webserver is a program that answers HTTP as its flags say. Each answer has the headers Version and Task. Its page is
// that of skep/whoami, followed by the request's headers, and the path /slow?d=2s delays it.
type webserver struct {
	port     int
	address  netip.Addr
	version  string
	page     string
	link     string
	graceful bool
	handler  http.Handler // if it is not nil, it answers in place of the page

	// path and visitorsOnly select the requests that get the behaviour of the fields after them.
	path         string
	visitorsOnly bool
	status       int
	delay        time.Duration
	redirect     string
	hang, crash  bool

	service, task, node string
	process             *process
}

// newWebserver reads the flags of the program.
func (b *box) newWebserver(args []string, usage io.Writer) (*webserver, error) {
	conf := b.View().Config
	s := &webserver{
		service: conf.Labels[cluster.LabelServiceName], task: cmp.Or(conf.Labels[cluster.LabelTaskName], "-"),
		node: b.engine.Hostname,
	}

	flags := flag.NewFlagSet(webserverProgram, flag.ContinueOnError)
	flags.SetOutput(usage)
	flags.IntVar(&s.port, "port", 80, "the port to listen on")
	flags.TextVar(&s.address, "address", netip.IPv4Unspecified(), "listen here, where no client reaches it")
	flags.StringVar(&s.version, "version", tagOf(conf.Image), "the header Version")
	flags.StringVar(&s.page, "page", "", "the whole text of the page")
	flags.StringVar(&s.link, "link", "", "make the page HTML, with a link to this URL")
	flags.BoolVar(&s.graceful, "graceful", false, "finish open requests after SIGTERM")
	flags.StringVar(&s.path, "path", "/", "apply the flags below only to paths with this prefix")
	flags.BoolVar(&s.visitorsOnly, "visitors-only", false, "do not apply the flags below to skep's own checks")
	flags.IntVar(&s.status, "status", http.StatusOK, "the status of the answer")
	flags.DurationVar(&s.delay, "delay", 0, "wait before the answer")
	flags.StringVar(&s.redirect, "redirect", "", "redirect to this URL")
	flags.BoolVar(&s.hang, "hang", false, "never answer")
	flags.BoolVar(&s.crash, "crash", false, "exit with the code 1 in place of an answer")
	flags.Func("handler", "answer with the test's handler of this name", func(name string) error {
		handler, found := b.engine.Handlers.Load(name)
		if !found {
			return errors.New("the test has no such handler")
		}
		s.handler = handler.(http.Handler)
		return nil
	})

	if err := flags.Parse(args); err != nil {
		return nil, err
	}
	if flags.NArg() > 0 {
		return nil, fmt.Errorf("%q is no flag", flags.Arg(0))
	}
	return s, nil
}

func tagOf(image string) string {
	ref, _ := reference.Parse(image) // nil for an id
	if tagged, ok := ref.(reference.Tagged); ok {
		return tagged.Tag()
	}
	return "latest"
}

// runWebserver serves until ctx ends.
func (b *box) runWebserver(ctx context.Context, parent interp.HandlerContext, args []string) error {
	s, err := b.newWebserver(args, parent.Stderr)
	if err != nil {
		return err
	}
	s.process, _ = b.current()
	if s.process == nil {
		return errors.New("the container has exited")
	}

	if !s.address.IsUnspecified() {
		s.process.hidden.Store(new(netip.AddrPortFrom(s.address, uint16(s.port))))
		<-ctx.Done()
		return nil
	}

	listener, err := s.process.sockets.Listen(fmt.Sprint(":", s.port))
	if err != nil {
		return err
	}
	s.process.handlesTerm.Store(s.graceful)
	server := &http.Server{Handler: s, ErrorLog: log.New(parent.Stderr, "", 0)}
	go func() { _ = server.Serve(listener) }() // it ends with the listener

	<-ctx.Done()
	if s.graceful {
		_ = server.Shutdown(s.process.alive) // after SIGKILL, nothing is left to finish
	}
	return nil
}

func (s *webserver) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Version", s.version)
	w.Header().Set("Task", s.task)
	_, _ = io.Copy(io.Discard, s.unusedBody(r)) // the server notices a client that leaves only after the body

	isCheck := strings.HasPrefix(r.UserAgent(), "skep")
	if !strings.HasPrefix(r.URL.Path, s.path) || s.visitorsOnly && isCheck {
		s.answer(w, r, http.StatusOK)
		return
	}

	if poll.Sleep(r.Context(), s.delay) != nil {
		return
	}
	switch {
	case s.crash:
		s.process.sockets.Exit()
		s.process.end(interp.ExitStatus(1))
	case s.hang:
		<-r.Context().Done()
	case s.redirect != "":
		http.Redirect(w, r, s.redirect, http.StatusFound)
	default:
		s.answer(w, r, s.status)
	}
}

// unusedBody returns the body of a request, unless the test's handler reads it.
func (s *webserver) unusedBody(r *http.Request) io.Reader {
	if s.handler != nil {
		return http.NoBody
	}
	return r.Body
}

// answer writes the page.
func (s *webserver) answer(w http.ResponseWriter, r *http.Request, status int) {
	if s.handler != nil && status == http.StatusOK {
		s.handler.ServeHTTP(w, r)
		return
	}
	if r.URL.Path == "/slow" {
		delay, _ := time.ParseDuration(r.URL.Query().Get("d")) // without one, there is no delay
		_ = poll.Sleep(r.Context(), delay)                     // then nobody reads the page
	}

	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	if s.link != "" {
		w.Header().Set("Content-Type", "text/html; charset=utf-8")
		defer fmt.Fprintf(w, "<a href=%q></a>", s.link)
	}

	w.WriteHeader(status)
	if s.page != "" {
		fmt.Fprint(w, s.page)
		return
	}
	fmt.Fprintf(w, "Service: %s\nTask: %s\nNode: %s\nClient: %s\n", s.service, s.task, s.node, r.RemoteAddr)
	fmt.Fprintf(w, "Request: %s %s%s\n", r.Method, r.Host, r.RequestURI)
	_ = r.Header.Write(w)
}

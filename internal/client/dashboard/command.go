package dashboard

import (
	"context"
	"crypto/rand"
	"crypto/subtle"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"strconv"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/client/stack"
)

// Command returns `skep dashboard`.
func Command(read stack.Reader) func(command.Cli) *cobra.Command {
	return func(docker command.Cli) *cobra.Command {
		var port uint16
		var noBrowser bool
		cmd := &cobra.Command{
			Use: "dashboard [OPTIONS]", Short: "Open the web dashboard of the swarm",
			Long: `Serve the web dashboard for the swarm of the current context on a local port, and print
a sign-in link that works once. Nothing has to be enabled on the nodes, and contexts with
ssh:// work too. The dashboard is available until the command ends.`,
			Args: dockercli.NoArgs, ValidArgsFunction: cobra.NoFileCompletions,
			RunE: func(cmd *cobra.Command, _ []string) error {
				return serveLocal(cmd.Context(), docker, read, port, !noBrowser)
			},
		}
		cmd.Flags().Uint16VarP(&port, "port", "p", 0, "Port on localhost (0: any free one)")
		cmd.Flags().BoolVar(&noBrowser, "no-browser", false, "Print the link without opening a browser")
		return cmd
	}
}

// serveLocal serves the page on localhost until ctx ends.
func serveLocal(ctx context.Context, docker command.Cli, read stack.Reader, port uint16, browse bool) error {
	api := docker.Client()
	if _, err := api.Ping(ctx, client.PingOptions{}); err != nil {
		return err
	}
	l, err := net.Listen("tcp", net.JoinHostPort("127.0.0.1", strconv.Itoa(int(port))))
	if err != nil {
		return err
	}
	u := newUser(l.Addr().(*net.TCPAddr).Port, api)
	log := slog.New(slog.NewTextHandler(docker.Err(), nil))
	u.page = New(Config{Authenticate: u.authenticate, Compose: read, Registries: docker.ConfigFile(), Log: log})
	srv := &http.Server{Handler: u, ReadHeaderTimeout: 10 * time.Second, BaseContext: func(net.Listener) context.Context { return ctx }}
	fmt.Fprintf(docker.Out(), "The dashboard of %s is open until you press Ctrl-C:\n\n    %s\n\n", docker.DockerEndpoint().Host, u.link())
	if os.Getenv("SSH_CONNECTION") != "" {
		fmt.Fprintf(docker.Out(), "From another computer, forward the port first: ssh -L %[1]d:127.0.0.1:%[1]d HOST\n", u.port)
	} else if browse {
		openBrowser(u.link())
	}
	stop := context.AfterFunc(ctx, func() { _ = srv.Close() })
	defer stop()
	if err := srv.Serve(l); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}

// user is the only user of a dashboard on localhost. Other users of the computer can reach the port too, so
// a link signs in once, and a cookie is needed afterwards.
type user struct {
	port    int
	api     client.APIClient
	page    http.Handler
	session string

	mu  sync.Mutex
	key string // of the link; empty once it is used
}

func newUser(port int, api client.APIClient) *user {
	return &user{port: port, api: api, session: rand.Text(), key: rand.Text()}
}

func (u *user) link() string {
	return fmt.Sprintf("http://127.0.0.1:%d%slogin?key=%s", u.port, Path, u.key)
}

// cookie is the name of the session's cookie. Browsers send the cookies of a host to all its ports.
func (u *user) cookie() string { return "skep-session-" + strconv.Itoa(u.port) }

// ServeHTTP implements http.Handler.
func (u *user) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	_ = http.NewResponseController(w).SetWriteDeadline(time.Time{}) // clears that of an earlier stream on this connection
	port := strconv.Itoa(u.port)
	switch {
	case r.Host != "127.0.0.1:"+port && r.Host != "localhost:"+port: // against DNS rebinding
		http.Error(w, "this page is at http://127.0.0.1:"+port, http.StatusMisdirectedRequest)
	case r.URL.Path == "/":
		http.Redirect(w, r, Path, http.StatusFound)
	case r.URL.Path == Path+"login" && u.redeem(r.FormValue("key")):
		http.SetCookie(w, &http.Cookie{Name: u.cookie(), Value: u.session, Path: Path, HttpOnly: true, SameSite: http.SameSiteLaxMode})
		http.Redirect(w, r, Path, http.StatusSeeOther)
	default:
		u.page.ServeHTTP(w, r)
	}
}

// redeem reports whether a key is that of the link, which is then used up.
func (u *user) redeem(key string) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.key == "" || subtle.ConstantTimeCompare([]byte(key), []byte(u.key)) != 1 {
		return false
	}
	u.key = ""
	return true
}

func (u *user) authenticate(r *http.Request) (Session, error) {
	c, err := r.Cookie(u.cookie())
	if err != nil || subtle.ConstantTimeCompare([]byte(c.Value), []byte(u.session)) != 1 {
		return Session{}, errdefs.ErrUnauthenticated.WithMessage("a link signs in one browser, once: run 'skep dashboard' again for another link")
	}
	return Session{API: u.api}, nil
}

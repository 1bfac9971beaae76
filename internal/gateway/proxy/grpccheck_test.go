package proxy

import (
	"net"
	"net/http"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"

	"github.com/skep-dev/skep/internal/gatewayapi/feed"
)

// grpcTask returns a task that speaks only gRPC. If status is nil, it lacks the health service.
func (f *fixture) grpcTask(status *grpc_health_v1.HealthCheckResponse_ServingStatus) feed.Backend {
	server := grpc.NewServer()
	if status != nil {
		service := health.NewServer()
		service.SetServingStatus("", *status)
		grpc_health_v1.RegisterHealthServer(server, service)
	}

	task := f.silentTask()
	go server.Serve(f.listenAs(task))
	f.Cleanup(server.Stop)

	return task
}

func TestTheCheckSpeaksWhatTheTaskSpeaks(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	serves := feed.Visit{End: feed.VisitComplete, Status: http.StatusOK, GRPC: true}
	status := func(code int, header ...string) feed.Backend {
		return f.task(func(w http.ResponseWriter, _ *http.Request) {
			for _, name := range header {
				w.Header().Set(name, "13")
			}
			w.WriteHeader(code)
		})
	}

	cases := map[string]struct {
		task feed.Backend
		want feed.Visit
	}{
		"gRPC":    {f.grpcTask(nil), serves},
		"healthy": {f.grpcTask(new(grpc_health_v1.HealthCheckResponse_SERVING)), serves},
		"unhealthy": {
			f.grpcTask(new(grpc_health_v1.HealthCheckResponse_NOT_SERVING)),
			feed.Visit{End: feed.VisitComplete, Status: http.StatusServiceUnavailable, GRPC: true},
		},
		"no answer": {
			f.rawTask(func(conn net.Conn, _ *http.Request, _ int) { conn.Close() }),
			feed.Visit{End: feed.VisitUnanswered, Status: http.StatusBadGateway},
		},
		"status 400": {status(400), feed.Visit{End: feed.VisitComplete, Status: 400}},
		"WebSockets": {status(400, "Sec-Websocket-Version"), feed.Visit{End: feed.VisitComplete, Status: 426}},
	}

	for _, scheme := range []string{"", "skep.http.scheme=h2c"} {
		f.set(f.service("web", plainSite+scheme))

		for name, c := range cases {
			got := f.g.visitTask(t.Context(), feed.SiteCheck{Service: "web", Task: c.task, URL: "http://a.test/"})
			if got.Took = 0; got != c.want {
				t.Errorf("%s %s: got %+v, want %+v", name, scheme, got, c.want)
			}
		}
	}
}

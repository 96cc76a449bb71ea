package depotwatch

import (
	"context"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

const (
	enabledLink = "etc/systemd/system/multi-user.target.wants/depotd.service"
	maskLink    = "etc/systemd/system/depotd.service"
	runningLink = "run/systemd/units/invocation:depotd.service"
)

// hostWith returns the root of a host on which these links exist.
func hostWith(t *testing.T, links ...string) string {
	root := t.TempDir()
	for _, link := range links {
		path := filepath.Join(root, link)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.Symlink(os.DevNull, path); err != nil {
			t.Fatal(err)
		}
	}
	return root
}

func start(t *testing.T, w *Watch) {
	var wg sync.WaitGroup
	wg.Go(func() { w.Run(t.Context()) })
	t.Cleanup(wg.Wait)
}

func TestFailingDepotIsDownAfterOneMinute(t *testing.T) {
	for _, test := range []struct {
		name  string
		links []string
		err   error // nil for a depot that hangs
		want  string
	}{
		{"stopped", []string{enabledLink}, syscall.ENOENT, wire.DepotStopped},
		{"crashes at each start", []string{enabledLink, runningLink}, syscall.ECONNREFUSED, wire.DepotStopped},
		{"hangs", []string{enabledLink, runningLink}, nil, wire.DepotUnresponsive},
		{"hangs, although disabled", []string{runningLink}, nil, wire.DepotUnresponsive},
		{"retired or never installed", nil, syscall.ENOENT, ""},
		{"masked", []string{enabledLink, maskLink}, syscall.ENOENT, ""},
		{"runs without the socket", []string{enabledLink, runningLink}, syscall.ENOENT, ""},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := New(hostWith(t, test.links...))
				w.ask = func(ctx context.Context) (wire.DepotSpace, error) {
					if test.err != nil {
						return wire.DepotSpace{}, test.err
					}
					<-ctx.Done()
					return wire.DepotSpace{}, ctx.Err()
				}
				start(t, w)

				time.Sleep(59 * time.Second)
				if got := w.Health(); got != nil {
					t.Errorf("within a minute: got %+v, want nothing", got)
				}

				time.Sleep(10 * time.Second)
				got := ""
				if w.Health().IsDown() {
					got = w.Health().Failure
				}
				if got != test.want {
					t.Errorf("got the failure %q, want %q", got, test.want)
				}
			})
		})
	}
}

func TestRestartsOfFullDepotChangeNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var isStopped atomic.Bool
		full := wire.DepotSpace{UsedPercent: 80}
		w := New(hostWith(t, enabledLink))
		w.ask = func(context.Context) (wire.DepotSpace, error) {
			if isStopped.Load() {
				return wire.DepotSpace{}, syscall.ENOENT
			}
			return full, nil
		}
		start(t, w)

		for range 5 {
			time.Sleep(11 * time.Second)
			isStopped.Store(true)
			time.Sleep(55 * time.Second)
			if got := *w.Health(); got != (wire.DepotHealth{DepotSpace: full}) {
				t.Fatalf("got %+v, want a full depot that is not down", got)
			}
			isStopped.Store(false)
		}
	})
}

func TestDepotIsAskedThroughItsSocket(t *testing.T) {
	t.Chdir(t.TempDir()) // a socket's path must be short
	listener, err := net.Listen("unix", "health")
	if err != nil {
		t.Fatal(err)
	}

	var status atomic.Int32
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(int(status.Load()))
		io.WriteString(w, `{"used_percent": 80, "failure": "lentils"}`)
	})}
	var wg sync.WaitGroup
	wg.Go(func() { server.Serve(listener) })
	defer wg.Wait()
	defer server.Close()

	status.Store(http.StatusOK)
	if got, err := askDepot(t.Context(), "health"); err != nil || got.UsedPercent != 80 {
		t.Errorf("got %+v, %v; want 80 percent", got, err)
	}

	status.Store(http.StatusServiceUnavailable)
	if _, err := askDepot(t.Context(), "health"); err == nil {
		t.Error("status 503 counts as healthy")
	}
}

func FuzzSpaceIsPercentage(f *testing.F) {
	f.Add(`{"used_percent": 4000}`)
	f.Add(`{"used_percent": -1, "low_on_disk": true}`)
	f.Fuzz(func(t *testing.T, body string) {
		if space, _ := parseSpace(strings.NewReader(body)); space.UsedPercent < 0 || space.UsedPercent > 100 {
			t.Errorf("got %d percent", space.UsedPercent)
		}
	})
}

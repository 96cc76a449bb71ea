package proxywatch

import (
	"context"
	"errors"
	"net"
	"net/http"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/core/client/proxy"
	"fleet.example/fleet/core/secret"
)

// status returns the error for a proxy's response to CONNECT.
func status(code int) error {
	transport := proxy.Setting{URL: secret.FromString("http://127.0.0.1:1")}.ConfigureTransport(new(http.Transport), "")
	return proxy.AsProxyError(transport.OnProxyConnectResponse(context.Background(), nil, nil, &http.Response{StatusCode: code}))
}

func TestWatcherSwitchesOnlyFromBrokenToWorkingSetting(t *testing.T) {
	down := proxy.AsProxyError(&net.OpError{Op: "proxyconnect", Err: syscall.ECONNREFUSED})
	socksLogin := proxy.AsProxyError(&net.OpError{Op: "socks connect", Err: errors.New("username/password authentication failed")})
	type outcome struct {
		current, next     int // connections in an hour
		adopted, rejected bool
	}

	for _, c := range []struct {
		name                    string
		current, next           error
		noNext, direct, suspect bool
		want                    outcome
	}{
		{name: "the proxy works", want: outcome{current: 1}},
		{name: "new password", current: status(407), want: outcome{1, 1, true, false}},
		{name: "new password at tinyproxy", current: status(401), want: outcome{1, 1, true, false}},
		{name: "retired proxy", current: down, want: outcome{1, 1, true, false}},
		{name: "first proxy", direct: true, current: syscall.ECONNREFUSED, want: outcome{1, 1, true, false}},
		{name: "the plane is down", current: status(503), want: outcome{current: 1}},
		{name: "the plane is forbidden", current: status(403), want: outcome{current: 1}},
		{name: "mistyped next password", current: status(407), next: status(407), want: outcome{8, 8, false, true}},
		{name: "offline", current: down, next: down, want: outcome{8, 8, false, false}},
		{name: "failed check-in without a next setting", noNext: true, current: status(407)},
		{name: "failed verification", noNext: true, suspect: true, current: status(407), want: outcome{current: 8, rejected: true}},
		{name: "failed verification with SOCKS", noNext: true, suspect: true, current: socksLogin, want: outcome{current: 8, rejected: true}},
		{name: "verification that broke the network", noNext: true, suspect: true, current: down, want: outcome{current: 1}},
		{name: "failed verification without a proxy", noNext: true, suspect: true, direct: true, current: syscall.ECONNREFUSED},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var got outcome
				w := &Watcher{DataDir: t.TempDir(), Log: hclog.NewNullLogger(), OnRejectionChange: func() {}, OnNextAdopted: func() { got.adopted = true }}
				w.CurrentSetting = func() (proxy.Setting, bool) { return proxy.Setting{}, !c.direct }
				w.ReachPlane = func(_ context.Context, s proxy.Setting) error {
					if s.IsExplicit {
						got.next++
						return c.next
					}
					got.current++
					return c.current
				}
				w.Init()

				if !c.noNext {
					if err := (proxy.Setting{IsExplicit: true}).StoreFallback(w.DataDir); err != nil {
						t.Fatal(err)
					}
				}
				w.RequestFailoverTest()
				if c.suspect {
					w.ReportSuspectProxy()
				}

				ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
				defer cancel()
				w.Run(ctx)

				got.rejected = w.AreCredentialsRejected()
				if stored, _ := proxy.Load(w.DataDir); got != c.want || (stored != nil) != c.want.adopted {
					t.Errorf("got %+v and the stored setting %v, want %+v", got, stored, c.want)
				}
			})
		})
	}
}

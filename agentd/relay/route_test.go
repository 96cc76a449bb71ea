package relay

import (
	"strings"
	"testing"

	"fleet.example/fleet/core/client/proxy"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/secret"
)

func TestRoutesOfTwoConnections(t *testing.T) {
	const url = "https://depot.test:8444"
	via := proxy.Setting{URL: secret.FromString("http://proxy.test")}

	for _, c := range []struct {
		name        string
		service     proxy.Setting
		stored      *proxy.Setting
		works, want string
	}{
		{"no proxy", proxy.Setting{}, nil, "", "direct direct"},
		{"the service's proxy is not needed", via, nil, "direct", "direct direct"},
		{"the service's proxy is needed", via, nil, "proxy", "direct proxy proxy"},
		{"NO_PROXY exempts the depot", proxy.Setting{URL: via.URL, NoProxy: "depot.test"}, nil, "proxy", "direct direct"},
		{"a stored proxy fails", proxy.Setting{}, &via, "direct", "proxy proxy"},
		{"the proxy is turned off", via, &proxy.Setting{IsExplicit: true}, "proxy", "direct direct"},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := proxyChooser{source: proxy.SettingSource{DataDir: t.TempDir(), ServiceEnvSetting: c.service}}
			if c.stored != nil {
				if err := c.stored.Store(r.source.DataDir); err != nil {
					t.Fatal(err)
				}
			}

			var tried []string
			connect := func(s proxy.Setting) error {
				route := "direct"
				if s.IsUsedFor(url) {
					route = "proxy"
				}
				tried = append(tried, route)
				if route != c.works {
					return depot.ErrUnreachable
				}
				return nil
			}
			r.tryDirectAndProxy(url, connect)
			r.tryDirectAndProxy(url, connect)

			if got := strings.Join(tried, " "); got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}

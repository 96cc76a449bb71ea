package proxy

import (
	"testing"

	"fleet.example/fleet/core/secret"
)

func TestNoProxyList(t *testing.T) {
	for _, c := range []struct {
		list, target string
		wantProxy    bool
	}{
		{"", "https://plane.example", true},
		{"", "https://localhost:8443", false},
		{"other.example", "https://plane.example", true},
		{"other.example, plane.example", "https://plane.example", false},
		{"other.example plane.example", "https://plane.example", false},
		{"other.example\t192.0.2.0/24\n", "https://192.0.2.7:8443", false},
		{"plane.example:443", "https://plane.example:8443", true},
		{".bücher.example", "https://a.xn--bcher-kva.example", false},
	} {
		setting := Setting{URL: secret.FromString("proxy:3128"), NoProxy: c.list}
		if got := setting.IsUsedFor(c.target); got != c.wantProxy {
			t.Errorf("NO_PROXY=%q: IsUsedFor(%s) = %v, want %v", c.list, c.target, got, c.wantProxy)
		}
	}
}

func FuzzNoProxy(f *testing.F) {
	f.Add("https://bücher.example:8443", "*.bücher.example:8443, 192.0.2.0/24 [::1]:1")
	f.Fuzz(func(t *testing.T, target, list string) {
		if (Setting{URL: secret.FromString("proxy:3128"), NoProxy: list + ",*"}).IsUsedFor(target) {
			t.Errorf("%q uses the proxy, although the list ends with *", target)
		}
	})
}

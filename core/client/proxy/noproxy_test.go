package proxy

import (
	"net/url"
	"testing"

	"golang.org/x/net/http/httpproxy"

	"fleet.example/fleet/core/secret"
)

func TestNoProxyAgreesWithHTTPProxy(t *testing.T) {
	hosts := []string{"plane.example", "PLANE.example:8443", "a.plane.example", "aplane.example", "plane.example.", "localhost", "localhost:8443",
		"127.0.0.2", "[::1]:8443", "192.0.2.7", "192.0.2.7:8443", "[::ffff:192.0.2.7]", "[2001:db8::1]", "[2001:db8::1]:8443", "[fe80::1%25eth0]",
		"bücher.example", "a.BÜCHER.example", "xn--bcher-kva.example"}
	lists := []string{"", ",", "*", "*:443", "*.", ".", ":443", "plane.example", "Plane.Example:443", "plane.example:8443", "plane.example:", ".plane.example",
		"*.plane.example", "*plane.example", "example", "plane.example.", "other, plane.example", "192.0.2.7", "192.0.2.7:443", "2.7", "192.0.2.0/24",
		"198.51.100.0/24", "2001:db8::1", "[2001:db8::1]", "[2001:db8::1]:8443", "2001:db8::/32", "fe80::/10", "bücher.example", ".Bücher.example", "xn--bcher-kva.example"}
	for _, list := range lists {
		reference := (&httpproxy.Config{HTTPSProxy: "http://proxy:3128", NoProxy: list}).ProxyFunc()
		for _, host := range hosts {
			target, err := url.Parse("https://" + host)
			if err != nil {
				t.Fatal(err)
			}
			want, _ := reference(target)
			if got := (Setting{URL: secret.Of("proxy:3128"), NoProxy: list}).UsedFor("https://" + host); got != (want != nil) {
				t.Errorf("NO_PROXY=%q: UsedFor(%s) = %v, want %v", list, target, got, !got)
			}
		}
	}
}

func FuzzNoProxy(f *testing.F) {
	f.Add("https://bücher.example:8443", "*.bücher.example:8443, 192.0.2.0/24 [::1]:1")
	f.Fuzz(func(t *testing.T, target, list string) {
		if (Setting{URL: secret.Of("proxy:3128"), NoProxy: list + ",*"}).UsedFor(target) {
			t.Errorf("%q uses the proxy, although the list ends with *", target)
		}
	})
}

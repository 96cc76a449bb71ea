package proxy

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/fakeproxy"
	"fleet.example/fleet/core/secret"
)

func TestFailuresNameTheCauseButNotTheProxy(t *testing.T) { // R18
	t.Run("Apply", func(t *testing.T) { checkFailures(t, Setting.ConfigureTransport) })
	t.Run("Tunnel", func(t *testing.T) {
		checkFailures(t, func(s Setting, tr *http.Transport, roots string) *http.Transport {
			tr.DialContext = s.TunnelDialer(tr.DialContext, roots)
			return tr
		})
	})
}

func checkFailures(t *testing.T, route func(Setting, *http.Transport, string) *http.Transport) {
	plane := httptest.NewTLSServer(http.NotFoundHandler())
	defer plane.Close()

	plain, secure := fakeproxy.Start(t, "http", "127.0.0.1"), fakeproxy.Start(t, "https", "127.0.0.1")
	for _, c := range []struct{ url, roots, want string }{
		{plain.URL, "", ""},
		{secure.URL, secure.RootPEM, ""},
		{secure.URL, "", "not from a root that this system trusts"},
		{plain.Address, "", "status 407"},
		{strings.Replace(plain.URL, "http", "https", 1), "", "check the scheme"},
		{"socks5://hidden.invalid", "", "cannot resolve its host name"},
	} {
		tr := plane.Client().Transport.(*http.Transport).Clone()
		tr.TLSClientConfig.ServerName = "127.0.0.1"
		tr.DialContext = func(ctx context.Context, network, addr string) (net.Conn, error) {
			if !strings.HasPrefix(addr, "127.0.0.1:") {
				return nil, &net.DNSError{Name: addr}
			}
			return new(net.Dialer).DialContext(ctx, network, addr)
		}

		client := http.Client{Transport: route(Setting{URL: secret.FromString(c.url)}, tr, c.roots)}
		resp, err := client.Get(strings.Replace(plane.URL, "127.0.0.1", "plane.invalid", 1))
		if err == nil {
			resp.Body.Close()
		}

		client.CloseIdleConnections()
		got := fmt.Sprint(AsProxyError(err))
		if (err == nil) != (c.want == "") || !strings.Contains(got, c.want) || strings.Contains(got, "127.") || strings.Contains(got, "hidden") {
			t.Errorf("%s: want %q, got %s from %v", c.url, c.want, got, err)
		}
	}
}

func TestNoProxy(t *testing.T) {
	for list, want := range map[string]bool{"": true, "other.test": true, "corp.test:1": true, "*": false, "a, .corp.test": false, "corp.test:8443": false} {
		env := map[string]string{"https_proxy": "proxy.test:3128", "no_proxy": list}
		if got := FromEnv(func(k string) string { return env[k] }).IsUsedFor("https://plane.corp.test:8443"); got != want {
			t.Errorf("no_proxy=%s: want %v, got %v", list, want, got)
		}
	}
}

func TestLoginReplacesOnlySettingOfLogin(t *testing.T) {
	login := Setting{URL: secret.FromString("new.test")}
	if (Choice{}).SettingToStore(login, &Setting{IsExplicit: true}) != nil || (Choice{}).SettingToStore(Setting{}, &login) != nil {
		t.Error("the stored setting must stay")
	}
	if s := (Choice{}).SettingToStore(login, &Setting{URL: secret.FromString("old.test")}); s == nil || s.URLWithoutCredentials() != "http://new.test:80" {
		t.Errorf("want the proxy of the new login, got %v", s)
	}
}

// FuzzPassword checks that no part of a password appears in the proxy's address or in an error.
func FuzzPassword(f *testing.F) {
	for _, s := range []string{"", "x", "12/x", "12#x", "1?x", "a@b", "a@b/", "%zz", "a b", "\n"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, password string) {
		s := Setting{URL: secret.FromString("http://dana:" + password + "@proxy.test:3128")}
		if err := s.Check(); !errors.Is(err, errURL) && s.URLWithoutCredentials() != "http://proxy.test:3128" {
			t.Fatalf("address %q, error %v", s.URLWithoutCredentials(), err)
		}
	})
}

func TestNoProxyMayHaveSpacesBetweenEntries(t *testing.T) {
	for list, used := range map[string]bool{"a.example plane.example": false, "a.example,\tplane.example ": false, "a.example b.example": true} {
		if got := (Setting{URL: secret.FromString("proxy:3128"), NoProxy: list}).IsUsedFor("https://plane.example:8443"); got != used {
			t.Errorf("with NO_PROXY=%q, the proxy is used: %v", list, got)
		}
	}
}

// Package proxy sends requests to the plane through a proxy. Every client of the plane uses
// Setting.ConfigureTransport, so all requests of a program take the same route.
//
// The invariants:
//
//   - The proxy only tunnels the TLS connection. The client verifies the plane's certificate against the plane's
//     roots alone. A root that is trusted for an https:// proxy is not automatically trusted for the plane.
//   - The URL can contain a password, so a Setting does not print the URL.
//   - No error names the proxy or quotes its response, because agentd's errors reach the plane in blockers
//     and logs (R18).
//
// The package knows nothing about machine credentials or the content of requests.
package proxy

import (
	"cmp"
	"errors"
	"net"
	"net/url"
	"strconv"
	"strings"

	"golang.org/x/net/http/httpproxy"

	"fleet.example/fleet/core/secret"
)

// MaxSettingBytes is the maximum length in bytes of a proxy URL or a NO_PROXY list.
const MaxSettingBytes = 32 << 10

// Setting is the proxy configuration for connections to the plane. The zero value means a direct connection.
type Setting struct {
	URL        secret.Text
	NoProxy    string // the hosts that are reached directly, as in NO_PROXY
	IsExplicit bool   // a person chose the setting, so the login environment does not override it
}

// FromEnv returns the setting given by HTTPS_PROXY and NO_PROXY, or by their lower-case forms.
func FromEnv(getenv func(string) string) Setting {
	proxyURL := cmp.Or(getenv("HTTPS_PROXY"), getenv("https_proxy"))
	noProxy := cmp.Or(getenv("NO_PROXY"), getenv("no_proxy"))
	return Setting{URL: secret.FromString(proxyURL), NoProxy: noProxy}
}

var defaultPorts = map[string]string{"http": "80", "https": "443", "socks5": "1080", "socks5h": "1080"}

var errURL = errors.New(
	"the proxy's URL must be http://HOST:PORT, https://HOST:PORT or socks5://HOST:PORT; percent-encode (%XX) special characters in the user name and password")

// ParseURL checks the URL of a proxy, and adds the default scheme and port.
func ParseURL(text secret.Text) (*url.URL, error) {
	s := text.Reveal()
	if !strings.Contains(s, "://") {
		s = "http://" + s
	}

	u, err := url.Parse(s)
	valid := err == nil && len(s) <= MaxSettingBytes && defaultPorts[u.Scheme] != "" && u.Hostname() != ""
	// An @ after the host means that url.Parse has mistaken part of the user or password for the host.
	if !valid || strings.Contains(u.Path+u.RawQuery+u.Fragment, "@") {
		return nil, errURL
	}

	port := cmp.Or(u.Port(), defaultPorts[u.Scheme])
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 {
		return nil, errURL
	}

	return &url.URL{Scheme: u.Scheme, User: u.User, Host: net.JoinHostPort(u.Hostname(), port)}, nil
}

// Check returns an error if the setting is invalid.
func (s Setting) Check() (err error) {
	if len(s.NoProxy) > MaxSettingBytes {
		return errors.New("the list of hosts that bypass the proxy is longer than 32 KiB")
	}
	if !s.URL.Empty() {
		_, err = ParseURL(s.URL)
	}
	return err
}

// URLWithoutCredentials returns the proxy's URL without user and password, or "". The address must never be sent to
// the plane.
func (s Setting) URLWithoutCredentials() string {
	u, err := ParseURL(s.URL)
	if err != nil {
		return ""
	}
	return u.Scheme + "://" + u.Host
}

// IsUsedFor reports whether requests to `target`, an https:// URL, go through the proxy. As in net/http, the proxy is
// bypassed if the target is a loopback address, or if the proxy's URL is invalid.
func (s Setting) IsUsedFor(target string) bool {
	u, err := url.Parse(target)
	if err != nil {
		return false
	}
	direct := strings.Join(strings.Fields(s.NoProxy), ",") // curl also accepts spaces between the entries
	via, _ := (&httpproxy.Config{HTTPSProxy: s.URLWithoutCredentials(), NoProxy: direct}).ProxyFunc()(u)
	return via != nil
}

package proxy

import (
	"cmp"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"unicode"
)

// UsedFor reports whether requests to `target`, an https:// URL, go through the proxy. As in net/http, the proxy is
// bypassed if the target is a loopback address, or if the proxy's URL is invalid.
//
// The rules are those of golang.org/x/net/http/httpproxy, and a test compares the two. That package would add a second
// copy of the Unicode tables of net/http to the memory of every agent.
func (s Setting) UsedFor(target string) bool {
	u, err := url.Parse(target)
	if err != nil || u.Scheme != "https" || s.Address() == "" {
		return false
	}
	host, port := punycode(u.Hostname()), cmp.Or(u.Port(), defaultPorts[u.Scheme])
	withoutZone, _, _ := strings.Cut(host, "%")
	ip := net.ParseIP(withoutZone)
	if host == "localhost" || ip.IsLoopback() {
		return false
	}
	entries := strings.FieldsFunc(strings.ToLower(s.NoProxy), func(r rune) bool { return r == ',' || unicode.IsSpace(r) }) // curl also accepts spaces
	return !slices.ContainsFunc(entries, func(entry string) bool { return matches(entry, strings.ToLower(host), ip, port) })
}

// matches reports whether an entry of NO_PROXY covers a host and port. ip is nil if host is a name.
func matches(entry, host string, ip net.IP, port string) bool {
	if entry == "*" {
		return true
	}
	if _, network, err := net.ParseCIDR(entry); err == nil {
		return network.Contains(ip)
	}
	if name, onlyPort, err := net.SplitHostPort(entry); err == nil {
		if name == "" || (onlyPort != "" && onlyPort != port) {
			return false
		}
		entry = name
	}
	if entryIP := net.ParseIP(entry); entryIP != nil || ip != nil {
		return entryIP.Equal(ip)
	}
	if strings.HasPrefix(entry, "*.") {
		entry = entry[1:]
	}
	domain, onlySubdomains := strings.CutPrefix(entry, ".")
	domain = punycode(domain)
	return strings.HasSuffix(host, "."+domain) || (host == domain && !onlySubdomains)
}

// punycode returns the ASCII form of an international host name. net/http offers it only as the Host line of a request.
// Unlike httpproxy, it does not normalize the name, so a decomposed "ü" differs from a composed one.
func punycode(name string) string {
	if !strings.ContainsFunc(name, func(r rune) bool { return r > unicode.MaxASCII }) {
		return name
	}
	var request strings.Builder
	if (&http.Request{URL: &url.URL{Host: strings.ToLower(name)}}).Write(&request) != nil {
		return name
	}
	_, line, _ := strings.Cut(request.String(), "\r\nHost: ")
	ascii, _, _ := strings.Cut(line, "\r\n")
	return cmp.Or(ascii, name)
}

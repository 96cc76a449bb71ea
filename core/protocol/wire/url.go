package wire

import (
	"errors"
	"net/url"
	"strings"
)

var errPlaneURL = errors.New("the plane URL must be https://HOST or https://HOST:PORT, without a path")

// URLHostname returns the host of a URL without its port, or "" if the URL cannot be parsed.
func URLHostname(s string) string {
	u, err := url.Parse(s)
	if err != nil {
		return ""
	}
	return u.Hostname()
}

// NormalizePlaneURL returns the plane's URL in normal form: https, the host in lower case,
// the port unless it is 443, and no path. Programs compare and sign only this form
// (R37).
func NormalizePlaneURL(s string) (string, error) {
	u, err := url.Parse(strings.TrimSpace(s))
	if err != nil || u.Scheme != "https" || u.Hostname() == "" {
		return "", errPlaneURL
	}

	hasPath := u.Opaque != "" || (u.Path != "" && u.Path != "/")
	hasQuery := u.RawQuery != "" || u.ForceQuery
	if u.User != nil || hasPath || hasQuery || u.Fragment != "" {
		return "", errPlaneURL
	}

	host := strings.ToLower(u.Hostname())
	if strings.ContainsAny(host, "%\n\r\t \"\\<>") {
		return "", errPlaneURL
	}
	if strings.Contains(host, ":") {
		host = "[" + host + "]"
	}

	switch p := u.Port(); {
	case p == "" && strings.HasSuffix(u.Host, ":"), p == "443":
	case p != "":
		host += ":" + p
	}

	return "https://" + host, nil
}

package cli

import (
	"net"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/server"
)

// webPagesOptions are the flags of planed serve that give the web pages a second name.
type webPagesOptions struct {
	url, certFile, keyFile string
}

// apply checks the options, and copies them to o. o.Plane must be set.
func (p webPagesOptions) apply(o *server.Options) error {
	switch {
	case (p.certFile == "") != (p.keyFile == ""):
		return fault.Usagef("--pages-tls-cert and --pages-tls-key must be used together")
	case p.url == "" && p.certFile != "":
		return fault.Usagef("--pages-tls-cert requires --pages-url")
	case p.url == "":
		return nil
	}

	url, err := wire.NormalizePlaneURL(p.url)
	if err != nil {
		return fault.Usagef("--pages-url: %s", err)
	}

	o.PagesURL = url
	o.PagesCertFile = p.certFile
	o.PagesKeyFile = p.keyFile
	if p.certFile == "" {
		return nil
	}

	host := wire.URLHostname(url)
	if net.ParseIP(host) != nil {
		return fault.Usagef("--pages-tls-cert requires a host name in --pages-url, because browsers do not send IP addresses in the TLS handshake")
	}

	for _, own := range append([]string{o.Plane.URL}, o.Plane.FormerURLs...) {
		if wire.URLHostname(own) == host {
			return fault.Usagef("cannot use --pages-tls-cert: --pages-url has the same host as the plane URL %s", own)
		}
	}

	return nil
}

package setup

import (
	"cmp"
	"net"
	"net/url"
	"regexp"
	"strconv"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

const (
	depotPort = "8444" // unless a URL names another one
	// nginx passes connections on to these addresses.
	innerPlaneAddr = "127.0.0.1:7443"
	innerDepotAddr = "127.0.0.1:7444"
)

// urlLayout says where the two servers are. Its URLs have the form that wire.NormalizePlaneURL returns. One is empty if that server
// does not exist.
type urlLayout struct{ planeURL, depotURL string }

// hostName matches what is safe to write into the configuration of nginx and systemd.
var hostName = regexp.MustCompile(`^[a-z0-9_]([a-z0-9_.-]{0,251}[a-z0-9])?$`)

// parseURL checks the value of a flag.
func parseURL(flag, value string) (string, error) {
	u, err := wire.NormalizePlaneURL(value)
	if err != nil {
		return "", fault.Usagef("%s must be https://HOST or https://HOST:PORT, not %q", flag, value)
	}
	if port, err := strconv.ParseUint(portOf(u), 10, 16); err != nil || port == 0 {
		return "", fault.Usagef("%s needs a port from 1 to 65535", flag)
	}
	if !hasIPHost(u) && !hostName.MatchString(hostOf(u)) {
		return "", fault.Usagef("%s: %q is not a host name", flag, hostOf(u))
	}
	return u, nil
}

// wantedLayout returns the layout for the options. Without a URL for the depot, it keeps one that the person chose earlier.
func wantedLayout(o Options, was urlLayout) (l urlLayout, err error) {
	if l.planeURL, err = parseURL("--url", o.URL); err != nil {
		return l, err
	}
	if was.planeURL != "" && was.depotURL == defaultDepotURL(was.planeURL) {
		was.depotURL = ""
	}
	if l.depotURL, err = parseURL("--depot-url", cmp.Or(o.DepotURL, was.depotURL, defaultDepotURL(l.planeURL))); err != nil {
		return l, err
	}

	hasOwnHostName := hostOf(l.planeURL) != hostOf(l.depotURL) && !hasIPHost(l.depotURL)
	if l.sharesPort() && !hasOwnHostName {
		return l, fault.Usagef("the plane and the depot would both use port %s", portOf(l.planeURL)).
			WithHint("use a different port or a separate host name in --depot-url")
	}

	return l, nil
}

// defaultDepotURL returns the depot's default URL.
func defaultDepotURL(plane string) string {
	return "https://" + net.JoinHostPort(hostOf(plane), depotPort)
}

// sharesPort reports whether nginx has to tell the servers apart by name.
func (l urlLayout) sharesPort() bool {
	return l.planeURL != "" && l.depotURL != "" && portOf(l.planeURL) == portOf(l.depotURL)
}

// listenAddrs returns the address of each unit that the layout needs.
func (l urlLayout) listenAddrs() map[unit]string {
	if l.sharesPort() {
		return map[unit]string{planeUnit: innerPlaneAddr, depotUnit: innerDepotAddr, nginxUnit: ":" + portOf(l.planeURL)}
	}
	all := map[unit]string{}
	if l.planeURL != "" {
		all[planeUnit] = ":" + portOf(l.planeURL)
	}
	if l.depotURL != "" {
		all[depotUnit] = ":" + portOf(l.depotURL)
	}
	return all
}

func hostOf(valid string) string {
	u, _ := url.Parse(valid)
	return u.Hostname()
}

func portOf(valid string) string {
	u, _ := url.Parse(valid)
	return cmp.Or(u.Port(), "443")
}

func hasIPHost(valid string) bool { return net.ParseIP(hostOf(valid)) != nil }

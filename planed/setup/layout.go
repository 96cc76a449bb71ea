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
	innerPlane = "127.0.0.1:7443"
	innerDepot = "127.0.0.1:7444"
)

// layout says where the two servers are. Its URLs have the form that wire.NormalizePlaneURL returns. One is empty if that server
// does not exist.
type layout struct{ plane, depot string }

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
	if !isAddress(u) && !hostName.MatchString(hostOf(u)) {
		return "", fault.Usagef("%s: %q is not a host name", flag, hostOf(u))
	}
	return u, nil
}

// wantedLayout returns the layout for the options. Without a URL for the depot, it keeps one that the person chose earlier.
func wantedLayout(o Options, was layout) (l layout, err error) {
	if l.plane, err = parseURL("--url", o.URL); err != nil {
		return l, err
	}
	if was.plane != "" && was.depot == besidePlane(was.plane) {
		was.depot = ""
	}
	if l.depot, err = parseURL("--depot-url", cmp.Or(o.DepotURL, was.depot, besidePlane(l.plane))); err != nil {
		return l, err
	}

	if l.sharesPort() && (hostOf(l.plane) == hostOf(l.depot) || isAddress(l.depot)) {
		return l, fault.Usagef("the plane and the depot would both use port %s", portOf(l.plane)).
			WithHint("use a different port or a separate host name in --depot-url")
	}

	return l, nil
}

// besidePlane returns the depot's default URL.
func besidePlane(plane string) string { return "https://" + net.JoinHostPort(hostOf(plane), depotPort) }

// sharesPort reports whether nginx has to tell the servers apart by name.
func (l layout) sharesPort() bool {
	return l.plane != "" && l.depot != "" && portOf(l.plane) == portOf(l.depot)
}

// listeners returns the address of each unit that the layout needs.
func (l layout) listeners() map[unit]string {
	if l.sharesPort() {
		return map[unit]string{planeUnit: innerPlane, depotUnit: innerDepot, nginxUnit: ":" + portOf(l.plane)}
	}
	all := map[unit]string{}
	if l.plane != "" {
		all[planeUnit] = ":" + portOf(l.plane)
	}
	if l.depot != "" {
		all[depotUnit] = ":" + portOf(l.depot)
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

func isAddress(valid string) bool { return net.ParseIP(hostOf(valid)) != nil }

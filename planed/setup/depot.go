package setup

import (
	"cmp"
	"context"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net"
	"slices"
	"strings"

	"fleet.example/fleet/planed/ca"
)

// These files are those of planed/setup/units/depotd.service.
const (
	depotSettings = "/etc/fleet-depot/settings"
	depotSigners  = "/etc/fleet-depot/signers"
	depotDir      = "/var/lib/fleet-depot"
	depotIdentity = depotDir + "/identity.pem"
)

// formerListen is the setting with the addresses that the depot keeps serving after a move, separated by commas.
const formerListen = "DEPOTD_FORMER_LISTEN"

// setting returns the value of a variable in an EnvironmentFile of systemd, or "".
func setting(file, name string) (value string) {
	for line := range strings.Lines(file) {
		if rest, found := strings.CutPrefix(strings.TrimSpace(line), name+"="); found {
			value = strings.Trim(rest, `"'`)
		}
	}
	return value
}

// withSetting returns the file with this value, and with all its other lines.
func withSetting(file, name, value string) string {
	if setting(file, name) == value {
		return file
	}
	others := slices.DeleteFunc(slices.Collect(strings.Lines(file)), func(line string) bool { return setting(line, name) != "" })
	if value == "" {
		return strings.Join(others, "")
	}
	return withLine(strings.Join(others, ""), name+"="+value+"\n")
}

func withLine(file, line string) string {
	if file != "" && !strings.HasSuffix(file, "\n") {
		file += "\n"
	}
	return file + line
}

// formerAddresses returns the addresses that the depot must keep serving besides the wanted one, because queued orders and
// invitations contain the URL of their time. The settings are those before the move.
func formerAddresses(settings string, was, want layout) []string {
	former := strings.Split(setting(settings, formerListen), ",")
	if was.depot != "" && !was.sharesPort() && portOf(was.depot) != portOf(want.depot) {
		former = append(former, cmp.Or(setting(settings, "LISTEN"), ":"+depotPort))
	}
	return slices.DeleteFunc(former, func(address string) bool {
		_, port, err := net.SplitHostPort(address)
		return err != nil || port == portOf(want.depot) || port == portOf(want.plane)
	})
}

func (s *server) startDepot(ctx context.Context) error {
	settings, err := readFile(depotSettings)
	if err != nil {
		return err
	}

	former := strings.Join(formerAddresses(settings, s.was, s.want), ",")
	settings = withSetting(settings, formerListen, former)
	if listen := s.want.listeners()[depotUnit]; listen != s.was.listeners()[depotUnit] || s.want.sharesPort() { // else the person's address stays
		settings = withSetting(settings, "LISTEN", listen)
	}
	if s.was.depot != s.want.depot {
		settings = withSetting(settings, "URL", s.want.depot)
	}

	if err := depotUnit.configure(ctx, depotSettings, settings); err != nil {
		return err
	}

	started, err := depotUnit.start(ctx)
	if err != nil {
		return err
	}

	if err := await(ctx, func() error { return s.findDepot(ctx, setting(settings, "LISTEN")) }); err != nil {
		return depotUnit.failure(err)
	}

	s.Say("depot", "%s at %s, as the service depotd with its own account", describeStarted(started), s.want.depot)
	if s.was.depot != "" && s.was.depot != s.want.depot {
		s.Say("depot", "moved from %s; its users must run: fleet depot use %s --pin %s", s.was.depot, s.want.depot, s.depotPin)
	}
	if former != "" {
		s.Say("depot", "also listens on %s for earlier orders and invitations; to stop that, remove %s from %s and restart depotd",
			former, formerListen, depotSettings)
	}

	return nil
}

func (s *server) readDepotPin() error {
	text, err := readFile(depotIdentity)
	if err != nil {
		return err
	}

	block, rest := pem.Decode([]byte(text))
	for block != nil && block.Type != "CERTIFICATE" {
		block, rest = pem.Decode(rest)
	}

	if block == nil {
		return fmt.Errorf("there is no certificate in %s", depotIdentity)
	}

	certificate, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		return err
	}

	s.depotPin = ca.Pin(certificate)
	return nil
}

// findDepot sets depotPin, and returns an error until the depot answers. "listen" is empty for the unit's default.
func (s *server) findDepot(ctx context.Context, listen string) error {
	if err := s.readDepotPin(); err != nil {
		return err
	}
	if listen == "" {
		listen = net.JoinHostPort("", depotPort)
	}
	return checkServer(ctx, listen, s.want.depot, s.depotPin)
}

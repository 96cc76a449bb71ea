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
	depotSettingsFile = "/etc/fleet-depot/settings"
	depotSignersFile  = "/etc/fleet-depot/signers"
	depotDir          = "/var/lib/fleet-depot"
	depotIdentityFile = depotDir + "/identity.pem"
)

// formerListen is the setting with the addresses that the depot keeps serving after a move, separated by commas.
const formerListen = "DEPOTD_FORMER_LISTEN"

// envFileValue returns the value of a variable in an EnvironmentFile of systemd, or "".
func envFileValue(file, name string) (value string) {
	for line := range strings.Lines(file) {
		if rest, found := strings.CutPrefix(strings.TrimSpace(line), name+"="); found {
			value = strings.Trim(rest, `"'`)
		}
	}
	return value
}

// withEnvFileValue returns the file with this value, and with all its other lines.
func withEnvFileValue(file, name, value string) string {
	if envFileValue(file, name) == value {
		return file
	}
	others := slices.DeleteFunc(slices.Collect(strings.Lines(file)), func(line string) bool { return envFileValue(line, name) != "" })
	if value == "" {
		return strings.Join(others, "")
	}
	return appendLine(strings.Join(others, ""), name+"="+value+"\n")
}

func appendLine(file, line string) string {
	if file != "" && !strings.HasSuffix(file, "\n") {
		file += "\n"
	}
	return file + line
}

// formerDepotAddrs returns the addresses that the depot must keep serving besides the wanted one, because queued orders and
// invitations contain the URL of their time. The settings are those before the move.
func formerDepotAddrs(settings string, was, want urlLayout) []string {
	former := strings.Split(envFileValue(settings, formerListen), ",")
	if was.depotURL != "" && !was.sharesPort() && portOf(was.depotURL) != portOf(want.depotURL) {
		former = append(former, cmp.Or(envFileValue(settings, "LISTEN"), ":"+depotPort))
	}
	return slices.DeleteFunc(former, func(address string) bool {
		_, port, err := net.SplitHostPort(address)
		return err != nil || port == portOf(want.depotURL) || port == portOf(want.planeURL)
	})
}

func (inst *installer) startDepot(ctx context.Context) error {
	settings, err := readFileOrEmpty(depotSettingsFile)
	if err != nil {
		return err
	}

	former := strings.Join(formerDepotAddrs(settings, inst.oldLayout, inst.newLayout), ",")
	settings = withEnvFileValue(settings, formerListen, former)
	// An address that the user chose stays, unless the layout's address changes or the port is shared.
	if listen := inst.newLayout.listenAddrs()[depotUnit]; listen != inst.oldLayout.listenAddrs()[depotUnit] || inst.newLayout.sharesPort() {
		settings = withEnvFileValue(settings, "LISTEN", listen)
	}
	if inst.oldLayout.depotURL != inst.newLayout.depotURL {
		settings = withEnvFileValue(settings, "URL", inst.newLayout.depotURL)
	}

	if err := depotUnit.stopAndWriteIfChanged(ctx, depotSettingsFile, settings); err != nil {
		return err
	}

	started, err := depotUnit.enableAndStart(ctx)
	if err != nil {
		return err
	}

	if err := retryUntilStartTimeout(ctx, func() error { return inst.probeDepot(ctx, envFileValue(settings, "LISTEN")) }); err != nil {
		return depotUnit.wrapFailure(err)
	}

	inst.ReportStep("depot", "%s at %s, as the service depotd with its own account", describeStarted(started), inst.newLayout.depotURL)
	if inst.oldLayout.depotURL != "" && inst.oldLayout.depotURL != inst.newLayout.depotURL {
		inst.ReportStep("depot", "moved from %s; its users must run: fleet depot use %s --pin %s", inst.oldLayout.depotURL, inst.newLayout.depotURL, inst.depotPin)
	}
	if former != "" {
		inst.ReportStep("depot", "also listens on %s for earlier orders and invitations; to stop that, remove %s from %s and restart depotd",
			former, formerListen, depotSettingsFile)
	}

	return nil
}

func (inst *installer) loadDepotPin() error {
	text, err := readFileOrEmpty(depotIdentityFile)
	if err != nil {
		return err
	}

	block, rest := pem.Decode([]byte(text))
	for block != nil && block.Type != "CERTIFICATE" {
		block, rest = pem.Decode(rest)
	}

	if block == nil {
		return fmt.Errorf("there is no certificate in %s", depotIdentityFile)
	}

	certificate, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		return err
	}

	inst.depotPin = ca.Pin(certificate)
	return nil
}

// probeDepot sets depotPin, and returns an error until the depot answers. "listen" is empty for the unit's default.
func (inst *installer) probeDepot(ctx context.Context, listen string) error {
	if err := inst.loadDepotPin(); err != nil {
		return err
	}
	if listen == "" {
		listen = net.JoinHostPort("", depotPort)
	}
	return checkServerPin(ctx, listen, inst.newLayout.depotURL, inst.depotPin)
}

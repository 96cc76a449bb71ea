package install

import (
	"errors"
	"net"
	"strings"
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/workstation/localstate"
)

func TestUninstallByNameWithKeySuggestsDestination(t *testing.T) {
	link := localstate.Link{MachineID: "m_1", MachineName: "web", Host: "dana@h1", SSHArgs: []string{"-i", "/old", "-p", "2222"}, Scope: "user"}
	failure := fault.New(fault.Unreachable, "unreachable", "cannot reach web: %w", &net.DNSError{Name: "web"})
	opts := uninstallOptions{removeKeysSet: true}

	err := opts.suggestDestination(link, sshconfig.Flags{IdentityFiles: []string{"/new"}}, failure)
	const want = "fleet uninstall dana@h1 -p 2222 -i /new --scope user --only-id m_1 --remove-keys=false"
	if hint := fault.Of(err).Hint; !strings.HasSuffix(hint, want) {
		t.Errorf("got the hint %q, want %q", hint, want)
	}
	if _, isWrapped := errors.AsType[*net.DNSError](err); isWrapped {
		t.Error("factory.WithMachineNameHint would replace the hint")
	}
}

package ssh

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/hostshell"
	"fleet.example/fleet/plugins/sdk/sshlogin"
)

// LoginRefusedError returns the error for a refused login, given the error text of the handshake.
func (p *Peer) LoginRefusedError(text string) error {
	text = strings.TrimPrefix(text, "ssh: handshake failed: ")
	hints := p.keyLoader.certAndPKCS11Hints()
	if strings.Contains(text, sshlogin.TooMany) {
		hints = append(hints,
			"the server disconnected before fleet had tried all keys: set IdentityFile in ~/.ssh/config so that the right key is tried first,",
			"or set IdentitiesOnly yes, so that the ssh-agent's other keys are not offered")
	} else {
		// The text ends with "Permission denied (METHODS)" only if the server refused all offered keys.
		// In all other cases, sshlogin.Refusal adds a reason after the closing parenthesis.
		hints = append(hints, p.addPasswordLoginHint(p.keyLoader.refusalHint(strings.HasSuffix(text, ")")), text))
	}

	return fault.New(fault.Unreachable, wire.CodeAuthFailed, "cannot log in to %s: %s", p.Config, text).
		WithHint("%s", strings.TrimSpace(strings.Join(hints, "\n")))
}

// controlMasterHint tells how to reach machines through a bastion that requires a password or code.
func controlMasterHint(bastion string) string {
	return fmt.Sprintf(`to enter the bastion's password or code only once, set in ~/.ssh/config:
  for %[1]s: ControlMaster auto, ControlPath ~/.ssh/master-%%C and ControlPersist 8h
  for the hosts behind it, in place of any ProxyJump: ProxyCommand ssh -o BatchMode=yes -W %%h:%%p %[1]s
then run: ssh %[1]s true`, hostshell.CommandLine([]string{bastion}))
}

// addPasswordLoginHint extends the hint about keys if the host offers a password login. It reads the text of an sshlogin.Refusal,
// because only that text arrives from a transport plugin.
func (p *Peer) addPasswordLoginHint(keyHint, text string) string {
	_, list, _ := strings.Cut(text, "Permission denied (")
	list, reason, _ := strings.Cut(list, ")")
	methods := strings.Split(list, ",")
	offersPassword := slices.Contains(methods, "password") || slices.Contains(methods, "keyboard-interactive")

	recipe := ""
	if p.IsJumpHost && offersPassword {
		recipe = "\n" + controlMasterHint(p.Config.Alias)
	}
	if !offersPassword || strings.Contains(reason, "accept") { // the host has the key already
		return strings.TrimSpace(keyHint + recipe)
	}

	argv := []string{"ssh-copy-id", "-p", strconv.Itoa(p.Config.Port)}
	hasPublicFile := func(key string) bool { // ssh-copy-id needs that file, and does not read IdentityFile
		_, err := os.Stat(key + ".pub")
		return err == nil
	}

	if i := slices.IndexFunc(p.Config.IdentityFiles, hasPublicFile); i >= 0 && p.Config.IdentityFileSet {
		argv = append(argv, "-i", p.Config.IdentityFiles[i])
	}

	install := hostshell.CommandLine(append(argv, p.Config.User+"@"+p.Config.Alias))
	if !slices.Contains(methods, "publickey") { // no key was tried, so keyHint would mislead
		return "set PubkeyAuthentication yes in the host's sshd_config, then install your key: " + install + recipe
	}

	return strings.TrimSpace(keyHint + "\nif you log in with a password, install your key first: " + install + recipe)
}

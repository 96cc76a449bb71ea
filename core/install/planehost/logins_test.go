package planehost

import (
	"os/exec"
	"slices"
	"strings"
	"testing"
)

func TestKeySourcesFollowSettingsOfSSHD(t *testing.T) { // R63
	for _, row := range []struct{ name, settings, want string }{
		{"relative", "authorizedkeysfile .ssh/keys", "file /home/bob/.ssh/keys"},
		{"tokens", "authorizedkeysfile %h/a /etc/ssh/%u/%U%%", "file /etc/ssh/bob/1000%"},
		{"spaces", "authorizedkeysfile /etc/ssh keys/%u", "file /etc/ssh keys/bob"},
		{"in a Match block", "\tAuthorizedKeysFile = \"/etc/vpn/%u\"", "file /etc/vpn/bob"},
		{"a command", "authorizedkeyscommand /bin/keys %u", "unchecked AuthorizedKeysCommand /bin/keys %u"},
		{"an authority", "trustedusercakeys /etc/ssh/ca.pub", "unchecked TrustedUserCAKeys /etc/ssh/ca.pub"},
		{"nothing", "authorizedkeyscommand none\nauthorizedkeyscommanduser nobody\ntrustedusercakeys none", ""},
	} {
		t.Run(row.name, func(t *testing.T) {
			awk := exec.CommandContext(t.Context(), "awk", keySourcesProgram)
			awk.Env = []string{"account=bob", "uid=1000", "home=/home/bob"}
			awk.Stdin = strings.NewReader(row.settings + "\n")

			out, err := awk.CombinedOutput()
			if got := strings.Split(strings.TrimSpace(string(out)), "\n"); err != nil || !slices.Contains(got, row.want) {
				t.Errorf("got %q and %v, want the line %q", got, err, row.want)
			}
		})
	}
}

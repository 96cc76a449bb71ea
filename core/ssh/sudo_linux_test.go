package ssh_test

import (
	"os"
	"strings"
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

// sudoRSPrompts has the prompt and the message of sudo-rs 0.2.5 and 0.2.15. It accepts the password "right".
const sudoRSPrompts = `for try in 1 2 3; do
  printf '[sudo: %s] Password: ' "$3" >&2
  IFS= read -r password || exit 1
  echo >&2
  if [ "$password" = right ]; then shift 7; exec "$@"; fi
  echo 'sudo: Authentication failed, try again.' >&2
done`

func TestMessagesOfSudoRSAreUnderstood(t *testing.T) {
	dir := t.TempDir()
	s := server(t, "SetEnv HOME="+dir+" PATH="+dir+":/usr/bin:/bin")
	says := func(message string) string { return `echo "` + message + `" >&2; exit 1` }

	const notInSudoers = "I'm sorry eve. I'm afraid I can't do that"
	for _, c := range []struct{ name, sudo, password, code, message string }{
		{"0.2.5 needs a password", says("sudo-rs: interactive authentication is required"), "", wire.CodeSudoPassword, "needs your password"},
		{"0.2.15 needs a password", says("sudo: interactive authentication is required"), "", wire.CodeSudoPassword, "needs your password"},
		{"not in sudoers", says("sudo: " + notInSudoers), "", wire.CodeSudoRefused, notInSudoers},
		{"prompt without a password", sudoRSPrompts, "", wire.CodeSudoPassword, "needs your password"},
		{"run specific commands", says("Sorry, user eve is not allowed to execute /bin/sh as root"), "", wire.CodeSudoRefused, "run specific commands"},
		{"expired password", says("sudo: Account or password is expired, reset your password"), "right", wire.CodeSudoRefused, "has expired"},
		{"wrong password", sudoRSPrompts, "wrong", wire.CodeSudoWrongPassword, "rejected the password"},
		{"right password", sudoRSPrompts, "right", "", ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			if err := os.WriteFile(dir+"/sudo", []byte("#!/bin/sh\n"+c.sudo+"\n"), 0o700); err != nil {
				t.Fatal(err)
			}

			conn := operator(t, s).confirmed(t)
			var password *wire.SudoPassword
			if c.password != "" {
				password = &wire.SudoPassword{Text: []byte(c.password), HostKeyFingerprint: conn.HostKeyFingerprint()}
			}

			err := conn.BecomeRoot(t.Context(), password)
			if conn.UsesSudo() != (c.code == "") {
				t.Fatalf("want the code %q, got %v", c.code, err)
			}
			if err != nil && (fault.CodeOf(err) != c.code || !strings.Contains(err.Error(), c.message)) {
				t.Errorf("got the code %q: %v", fault.CodeOf(err), err)
			}
		})
	}
}

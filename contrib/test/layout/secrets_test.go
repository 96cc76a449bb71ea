//go:build lint

package layout

import (
	"bytes"
	"strings"
	"testing"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
)

func TestNoFlagPrintsSecretGivenAsPath(t *testing.T) {
	const hidden = "0123456789abcdefghijklmnopqrstuvwxyzABCDEFG"
	contents := []string{
		"-----BEGIN OPENSSH PRIVATE KEY-----\n" + hidden,
		"ft_" + hidden,
		"AGE-SECRET-KEY-1" + hidden,
		`{"credential":"fm_` + hidden + `"}`,
		"postgres://fleet:" + hidden + "@db.invalid/fleet",
		"host=db.invalid password=" + hidden,
	}

	lines := map[string][]string{
		"fleet":  {"ls --token-file", "login --key", "login --invite-file", "run box --sign-key", "run box --env-file", "install box.invalid -i"},
		"agentd": {"enroll --admission", "enroll --gate-token-file", "enroll --proxy-file"},
		"planed": {"serve --tls-key", "serve --postgres-dsn-file", "serve --gate-token-file", "setup --recovery-key"},
	}

	for _, app := range apps() {
		for _, line := range lines[app.Name] {
			for _, content := range contents {
				var out bytes.Buffer
				args := append(strings.Fields(app.Name+" "+line), content, "--help") // --help keeps the command from running
				exit := app.Main(args, command.IO{Stdout: &out, Stderr: &out, Getenv: func(string) string { return "" }})
				if exit != fault.Usage || strings.Contains(out.String(), hidden) || !strings.Contains(out.String(), "must be a file path") {
					t.Errorf("%q: exit code %d:\n%s", args, exit, &out)
				}
			}
		}
	}
}

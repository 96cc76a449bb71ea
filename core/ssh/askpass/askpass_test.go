package askpass

import (
	"slices"
	"strings"
	"testing"
)

func TestUsersOwnDialogIsKept(t *testing.T) {
	for _, tt := range []struct {
		name, environ string
		oldSSH        bool
		want          string
	}{
		{"no dialog", "", false, dialogEnvVar + "="},
		{"desktop", "DISPLAY=:0 SSH_ASKPASS=/bin/sh", false, dialogEnvVar + "=/bin/sh"},
		{"Wayland", "WAYLAND_DISPLAY=w SSH_ASKPASS=/bin/sh", false, dialogEnvVar + "=/bin/sh"},
		{"forced", "SSH_ASKPASS_REQUIRE=force SSH_ASKPASS=/bin/sh", false, dialogEnvVar + "=/bin/sh"},
		{"dialog is not installed", "DISPLAY=:0 SSH_ASKPASS=/no/dialog", false, dialogEnvVar + "="},
		{"program that only sudo uses", "SSH_ASKPASS=/bin/sh", false, dialogEnvVar + "="},
		{"never", "DISPLAY=:0 SSH_ASKPASS_REQUIRE=never SSH_ASKPASS=/bin/sh", false, "SSH_ASKPASS_REQUIRE=force"},
		{"dialog runs through fleet", "DISPLAY=:0 SSH_ASKPASS=/bin/sh", false, "SSH_ASKPASS=/opt/./fleet-host"},
		{"nested fleet", "DISPLAY=:0 SSH_ASKPASS=/bin/./sh " + socketEnvVar + "=outer", false, socketEnvVar + "=outer"},
		{"old ssh", "", true, "DISPLAY=none"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			got := ProxyEnviron(strings.Fields(tt.environ), "/opt/fleet-host", "/run/q", tt.oldSSH)
			if !slices.Contains(got, tt.want) {
				t.Errorf("got %q, want %s", got, tt.want)
			}
		})
	}
}

func TestNoticeIsIgnored(t *testing.T) {
	t.Setenv("SSH_ASKPASS_PROMPT", "none")
	t.Setenv(socketEnvVar, t.TempDir()+"/missing")

	// Unlike a server's prompt, this one cannot kill the test's parent if Main takes it for a question.
	if got := Main([]string{"askpass", "Enter PIN for your key on its keypad"}); got != 0 {
		t.Errorf("got exit code %d, want 0", got)
	}
}

func FuzzReadQuestion(f *testing.F) {
	f.Add(`{"prompt":"(dana@bastion) Code: ","asker":7}`)
	f.Add(`{"prompt":"` + strings.Repeat("x", maxPromptBytes+1) + `"}`)
	f.Fuzz(func(t *testing.T, message string) {
		if q, _ := readQuestion(strings.NewReader(message)); len(q.Prompt) > maxPromptBytes {
			t.Errorf("got a prompt of %d bytes, want at most %d", len(q.Prompt), maxPromptBytes)
		}
	})
}

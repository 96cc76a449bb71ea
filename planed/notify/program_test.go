package notify

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

func script(t *testing.T, body string) Program {
	t.Helper()
	path := filepath.Join(t.TempDir(), "notify")
	if err := os.WriteFile(path, []byte("#!/bin/sh\n"+body), 0o700); err != nil {
		t.Fatal(err)
	}
	return Program(path)
}

func TestFailureShowsStartOfStandardError(t *testing.T) {
	t.Setenv("NOTIFY_SOCKET", "/run/notify")
	p := script(t, `echo "$FLEET_EVENT,$FLEET_SUMMARY,$NOTIFY_SOCKET," >&2; yes | head -c 1000000 >&2; exit 3`)
	err := p.Send(t.Context(), &wire.Notification{Event: wire.NotifyAbsent, Summary: "web is absent"})
	if err == nil || !strings.HasPrefix(err.Error(), "exit status 3: machine.absent,web is absent,,") ||
		len(err.Error()) > 4*maxStderr || strings.Contains(err.Error(), "\n") {
		t.Fatalf("Send: got %.200v, want one short line with the exit status and the start of stderr", err)
	}
}

func TestHangingProgramIsKilledWithItsChildren(t *testing.T) {
	p := script(t, `sleep 100000 >"$0.fifo" & wait`)
	if err := syscall.Mkfifo(string(p)+".fifo", 0o600); err != nil {
		t.Fatal(err)
	}

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()

	done := make(chan error, 1)
	go func() { done <- p.Send(ctx, &wire.Notification{}) }()
	child, err := os.Open(string(p) + ".fifo")
	if err != nil {
		t.Fatal(err)
	}
	defer child.Close()

	cancel()
	io.Copy(io.Discard, child) // returns when the child has ended
	if err := <-done; !errors.Is(err, context.Canceled) {
		t.Fatalf("got %v, want context.Canceled", err)
	}
}

func TestOnlyMailAndChatsReachPeople(t *testing.T) {
	for _, c := range []struct {
		program     Program
		url, format string
		want        bool
	}{
		{"/usr/share/fleet/notify/mail.sh", "", "", true},
		{"/usr/share/fleet/notify/webhook.sh", "https://hooks.slack.com/services/x", "", true},
		{"webhook.sh", "https://ntfy.example.org/fleet", "plain", true},
		{"webhook.sh", "https://ntfy.sh/fleet?tpl=1", "", false},
		{"webhook.sh", "https://hooks.slack.com/services/x", "json", false},
		{"webhook.sh", "https://tickets.example.org/hook", "", false},
		{"/opt/page-somebody", "https://hooks.slack.com/services/x", "text", false},
	} {
		env := map[string]string{"NOTIFY_SMTP": "smtp://localhost", "NOTIFY_URL": c.url, "NOTIFY_FORMAT": c.format}
		if got := c.program.IsMailOrChat(func(name string) string { return env[name] }); got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}

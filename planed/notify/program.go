package notify

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/printable"
)

const (
	programTimeout = 30 * time.Second
	maxStderr      = 1 << 10
)

// Program is the path of the executable given to planed serve --notify.
type Program string

// chatHosts are the services for which webhook.sh needs no NOTIFY_FORMAT, and that only show the summary.
var chatHosts = []string{"hooks.slack.com", "discord.com", "discordapp.com", "chat.googleapis.com", "ntfy.sh"}

// IsMailOrChat reports whether the program is one of fleet's scripts, and delivers to mail or a chat. No parser then depends on
// its events.
func (p Program) IsMailOrChat(getenv func(string) string) bool {
	switch filepath.Base(string(p)) {
	case "mail.sh":
		return getenv("NOTIFY_SMTP") != ""
	case "webhook.sh":
		if format := getenv("NOTIFY_FORMAT"); format != "" {
			return format != "json"
		}
		hook, err := url.Parse(getenv("NOTIFY_URL"))
		if err != nil {
			return false
		}
		hasTemplate := hook.Query().Has("tpl") || hook.Query().Has("template")
		return slices.Contains(chatHosts, hook.Hostname()) && !hasTemplate
	}
	return false
}

// Recipient describes where the program delivers, without secrets.
func (p Program) Recipient(getenv func(string) string) string {
	switch name := filepath.Base(string(p)); {
	case name == "mail.sh" && getenv("NOTIFY_TO") != "":
		return getenv("NOTIFY_TO")
	case name == "webhook.sh" && getenv("NOTIFY_URL") != "":
		return "webhook"
	}
	return string(p)
}

// Send runs the program with the notification on its standard input. If the program takes too long or
// ctx ends, Send kills the program and its children.
func (p Program) Send(ctx context.Context, doc *wire.Notification) error {
	input, err := json.Marshal(doc)
	if err != nil {
		return err
	}
	return Command{Argv: []string{string(p)}, Env: os.Environ()}.run(ctx, doc.Event, doc.Summary, input)
}

// Command is a program with its arguments and its whole environment.
type Command struct{ Argv, Env []string }

// SendScoped is like Program.Send.
func (c Command) SendScoped(ctx context.Context, doc *wire.ScopedNotification) error {
	input, err := json.Marshal(doc)
	if err != nil {
		return err
	}
	return c.run(ctx, doc.Event, doc.Summary, input)
}

func (c Command) run(ctx context.Context, event, summary string, input []byte) (err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, programTimeout, fmt.Errorf("it did not exit within %s", programTimeout))
	defer cancel()

	var stderr cappedBuffer
	cmd := exec.CommandContext(ctx, c.Argv[0], c.Argv[1:]...)
	cmd.Stdin, cmd.Stderr = bytes.NewReader(append(input, '\n')), &stderr
	cmd.Env = append(slices.DeleteFunc(slices.Clone(c.Env), isSystemdNotifyVar), "FLEET_EVENT="+event, "FLEET_SUMMARY="+summary)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = time.Second // a child in the background can keep standard error open

	switch err = cmd.Run(); {
	case err == nil, errors.Is(err, exec.ErrWaitDelay):
		return nil
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case len(stderr) > 0:
		return fmt.Errorf("%w: %s", err, printable.Line(strings.TrimSpace(string(stderr))))
	}

	return err
}

// isSystemdNotifyVar reports whether an environment variable belongs to systemd's notification protocol. The
// operator's program must not inherit such variables.
func isSystemdNotifyVar(variable string) bool {
	return strings.HasPrefix(variable, "NOTIFY_SOCKET=") || strings.HasPrefix(variable, "WATCHDOG_")
}

// cappedBuffer keeps the first maxStderr bytes and discards the rest.
type cappedBuffer []byte

func (b *cappedBuffer) Write(p []byte) (int, error) {
	*b = append(*b, p[:min(len(p), maxStderr-len(*b))]...)
	return len(p), nil
}

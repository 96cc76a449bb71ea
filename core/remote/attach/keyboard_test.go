package attach

import (
	"errors"
	"io"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/client/agentclient"
)

// typeKeys returns what the session gets, and why fleet leaves. Each part of the input between bars is one read.
func typeKeys(k *keyFilter, input string) (sent string, cause error) {
	var reads []io.Reader
	for part := range strings.SplitSeq(input, "|") {
		reads = append(reads, strings.NewReader(part))
	}
	k.r = io.MultiReader(reads...)
	k.disconnect = func(err error) { cause = err }
	all, err := io.ReadAll(k)
	if err == nil {
		cause = errors.New("the input has ended")
	}
	return string(all), cause
}

func TestKeysThatLeave(t *testing.T) { // R34
	detached := agentclient.ErrDetached
	for name, c := range map[string]struct {
		key         DetachKey
		typed, sent string
		cause       error
	}{
		"closed window":                {"", "ls", "ls", errTerminalGone},
		"detach key":                   {"", "ls\x1cmore", "ls", detached},
		"after Escape":                 {"", "\x1b|\x1c", "\x1b", detached},
		"another key":                  {"Ctrl-]", "\x1c\x1d", "\x1c", detached},
		"no key":                       {"none", "\x1c\x1b[I", "\x1c\x1b[I", errTerminalGone},
		"kitty":                        {"", "\x1b[92;5u", "", detached},
		"kitty with Num Lock":          {"", "\x1b[92;133:1u", "", detached},
		"kitty with another layout":    {"", "\x1b[1105::92;5u", "", detached},
		"kitty in two reads":           {"", "\x1b[92|;5u", "", detached},
		"kitty with Alt":               {"", "\x1b[92;7u", "\x1b[92;7u", errTerminalGone},
		"modifyOtherKeys":              {"", "\x1b[27;5;92~", "", detached},
		"tilde":                        {"", "a\r|~|.", "a\r", detached},
		"tilde in a line":              {"", "a~.", "a~.", errTerminalGone},
		"two tildes":                   {"", "~~.\r~a", "~.\r~a", errTerminalGone},
		"tilde and focus":              {"", "\r|\x1b[O|~.", "\r\x1b[O", detached},
		"tilde and its release":        {"", "~|\x1b[96:126;2:3u|.", "\x1b[96:126;2:3u", detached},
		"tilde with all keys reported": {"", "a\x1b[13u\x1b[57441;2u\x1b[96;2u\x1b[46u", "a\x1b[13u\x1b[57441;2u", detached},
		"tilde with modifyOtherKeys":   {"", "\x1b[27;2;126~.", "", detached},
		"paste":                        {"", "\x1b[2|00~\r~.\x1c\r~~\x1b|[201~\x1c", "\x1b[200~\r~.\x1c\r~~\x1b[201~", detached},
	} {
		if sent, cause := typeKeys(&keyFilter{detachKey: c.key.ansiKey()}, c.typed); sent != c.sent || cause != c.cause {
			t.Errorf("%s: the session gets %q; %v", name, sent, cause)
		}
	}
}

func TestCtrlCLeavesWhileOffline(t *testing.T) {
	for _, key := range []string{"\x03", "\x1b[99;5u", "\x1b[27;5;99~"} {
		k := new(keyFilter)
		k.offline.Store(true)
		if sent, cause := typeKeys(k, key); sent != "" || cause != agentclient.ErrInterrupted {
			t.Errorf("%q: the session gets %q; %v", key, sent, cause)
		}
	}
}

func TestCtrlCDuringStall(t *testing.T) { // R34
	for _, c := range []struct {
		name      string
		left      time.Duration
		recovered bool
		wantSent  string
	}{
		{"keys are still delivered", time.Hour, false, "\x03"},
		{"the silence is too long", -time.Second, false, ""},
		{"a reset after the stall ended", time.Hour, true, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			k := new(keyFilter)
			k.setStallDeadline(time.Now().Add(c.left))
			k.setConnected(c.recovered)
			k.setConnected(false)

			sent, cause := typeKeys(k, "\x03")
			if sent != c.wantSent || (cause == agentclient.ErrInterrupted) != (sent == "") {
				t.Errorf("the session got %q (%v), want %q", sent, cause, c.wantSent)
			}
		})
	}
}

func TestAnswerDoesNotReachSession(t *testing.T) { // R34
	k := new(keyFilter)
	var sent string
	if !k.enterPrompt.awaitEnter(t.Context(), func() { sent, _ = typeKeys(k, "y|\r|ls") }) || sent != "ls" {
		t.Errorf("the session gets %q", sent)
	}
}

func TestInvalidDetachKeysAreRefused(t *testing.T) {
	for _, key := range []DetachKey{"x", "ctrl-", "ctrl-m", "ctrl-[", "ctrl-1", "ctrl-ab"} {
		if key.Check() == nil {
			t.Errorf("%q is accepted", key)
		}
	}
}

// FuzzKeyboard checks that the session gets only typed bytes.
func FuzzKeyboard(f *testing.F) {
	f.Add("a\x1b|[1;5A\x1b\x1b[92;5u")
	f.Fuzz(func(t *testing.T, typed string) {
		sent, _ := typeKeys(&keyFilter{detachKey: DetachKey("").ansiKey()}, typed)
		for _, b := range []byte(sent) {
			if one := string([]byte{b}); strings.Count(sent, one) > strings.Count(typed, one) {
				t.Fatalf("the session gets %q", sent)
			}
		}
	})
}

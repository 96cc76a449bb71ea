package attach

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"strings"
	"sync/atomic"
	"time"

	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/text/ansi"
)

// DetachKey is the value of --detach-key. The zero value is the default.
type DetachKey string

const defaultDetachKey = `ctrl-\`

// Flag returns the flag that sets k.
func (k *DetachKey) Flag() command.Flag {
	return command.String((*string)(k), "detach-key", "",
		"detach from the session with `KEY`, such as ctrl-] or none (default: "+defaultDetachKey+")").Env("FLEET_DETACH_KEY")
}

// Check returns an error if k does not name a usable key.
func (k DetachKey) Check() error {
	if k.ansiKey() == ansi.OtherKey {
		return fault.Usagef("cannot use %q as the detach key", string(k)).
			WithHint(`use none, or ctrl- with one of \ ] ^ _ or a letter other than c, h, i, j and m`)
	}
	return nil
}

// ansiKey returns ansi.NonKeyInput for "none", and ansi.OtherKey for an invalid name.
func (k DetachKey) ansiKey() ansi.Key {
	name := strings.ToLower(cmp.Or(string(k), defaultDetachKey))
	char, isControl := strings.CutPrefix(name, "ctrl-")
	switch {
	case name == "none":
		return ansi.NonKeyInput
	case !isControl, len(char) != 1, strings.Contains("chijm[", char): // the interrupt, Backspace, Tab, Enter and Escape
		return ansi.OtherKey
	}
	return ansi.ControlKey(rune(char[0]))
}

// detachHint tells the user how to detach.
func (k DetachKey) detachHint() string {
	if k.ansiKey() == ansi.NonKeyInput {
		return "Enter ~ . detaches"
	}
	name := cmp.Or(string(k), defaultDetachKey)
	return "Ctrl-" + strings.ToUpper(name[len(name)-1:]) + " detaches"
}

// errTerminalGone means that the person has closed the window.
var errTerminalGone = errors.New("the terminal is gone")

// terminalInput reads a terminal, and leaves the session if the terminal is gone. Only a typed Ctrl-D ends the input.
type terminalInput struct {
	terminal    io.Reader
	disconnect  context.CancelCauseFunc
	enterPrompt enterPrompt
}

func (t *terminalInput) Read(p []byte) (int, error) {
	n, err := t.terminal.Read(p)
	for err == nil && t.enterPrompt.answerIfOpen() { // the terminal delivers whole lines
		n, err = t.terminal.Read(p)
	}
	isCtrlD := err == io.EOF && command.IsTerminal(t.terminal)
	if err != nil && !isCtrlD {
		t.disconnect(errTerminalGone)
		err = agentclient.ErrDetached
	}
	return n, err
}

const (
	ctrlC = 3
	// maxKeySequence limits the escape sequence of a key, in bytes.
	maxKeySequence = 64
)

// keyFilter filters the input of a terminal in raw mode. The detach key leaves the session. So do Enter, a tilde and a dot, and
// two tildes after Enter send one, as in ssh(1). Ctrl-C leaves while the connection is down, except during a stall. All other
// input passes unchanged, and so does a bracketed paste.
type keyFilter struct {
	r                     io.Reader
	detachKey             ansi.Key
	disconnect            context.CancelCauseFunc
	offline               atomic.Bool
	stallDeadlineUnixNano atomic.Int64 // in Unix nanoseconds; see agentclient.Keyboard.OnStalled
	enterPrompt           enterPrompt

	partialEscape    []byte // the incomplete escape sequence
	escapeBytesSent  int    // how much of it an earlier Read has returned
	midLine          bool   // the last key was not Enter
	inBracketedPaste bool
	heldTilde        []byte // the held tilde, as the terminal has sent it
	pendingInput     bytes.Buffer
	disconnectCause  error // why the person leaves
}

func (k *keyFilter) setConnected(connected bool) {
	k.offline.Store(!connected)
	if connected {
		k.stallDeadlineUnixNano.Store(0)
	}
}

func (k *keyFilter) setStallDeadline(end time.Time) { k.stallDeadlineUnixNano.Store(end.UnixNano()) }

// isDisconnected reports whether the session can no longer be expected to get the keys.
func (k *keyFilter) isDisconnected() bool {
	return k.offline.Load() && time.Now().UnixNano() >= k.stallDeadlineUnixNano.Load()
}

func (k *keyFilter) Read(p []byte) (int, error) {
	for k.pendingInput.Len() == 0 {
		if k.disconnectCause != nil {
			k.disconnect(k.disconnectCause)
			return 0, agentclient.ErrDetached // not io.EOF, because the session continues
		}

		n, err := k.r.Read(p)
		for i := 0; i < n && k.disconnectCause == nil; i++ {
			k.addByte(p[i])
		}

		mayBeTyped := len(k.partialEscape) <= 2 || k.escapeBytesSent > 0 // the Escape key must not wait, and neither must what follows it
		if mayBeTyped && len(k.partialEscape) > k.escapeBytesSent {
			k.queueForSession(k.partialEscape[k.escapeBytesSent:])
			k.escapeBytesSent = len(k.partialEscape)
		}
		if err != nil && k.disconnectCause == nil { // raw mode has no end of input
			k.disconnectCause = errTerminalGone
		}
	}

	return k.pendingInput.Read(p)
}

func (k *keyFilter) addByte(b byte) {
	length := len(k.partialEscape)
	beginsSequence := length == 1 && b == '['
	continuesSequence := length > 1 && length < maxKeySequence && b >= ' '
	if beginsSequence || continuesSequence {
		k.partialEscape = append(k.partialEscape, b)
		if length > 1 && b >= '@' {
			k.finishEscape(ansi.DecodeKey(k.partialEscape))
		}
		return
	}

	if length > 0 {
		k.finishEscape(ansi.OtherKey)
	}

	if b == ansi.Escape {
		k.partialEscape = append(k.partialEscape, b)
	} else {
		k.handleKey(ansi.Key(b), []byte{b})
	}
}

func (k *keyFilter) finishEscape(key ansi.Key) {
	k.handleKey(key, k.partialEscape[k.escapeBytesSent:])
	k.partialEscape = k.partialEscape[:0]
	k.escapeBytesSent = 0
}

// handleKey handles one key, for which the terminal has sent the bytes `sent`.
func (k *keyFilter) handleKey(key ansi.Key, sent []byte) {
	isEnter := key == '\r' || key == '\n'
	switch {
	case k.inBracketedPaste, key == ansi.PasteStart:
		k.inBracketedPaste = key != ansi.PasteEnd
		k.queueForSession(sent)
	case key == ansi.NonKeyInput:
		k.pendingInput.Write(sent)
	case key == k.detachKey, key == '.' && k.heldTilde != nil:
		k.disconnectCause = agentclient.ErrDetached
	case key == ctrlC && (k.isDisconnected() || k.enterPrompt.isOpen()):
		k.disconnectCause = agentclient.ErrInterrupted
	case k.enterPrompt.isOpen():
		if isEnter {
			k.enterPrompt.answerIfOpen()
		}
	case key == '~' && k.heldTilde != nil:
		k.queueForSession(nil)
	case key == '~' && !k.midLine:
		k.heldTilde = bytes.Clone(sent)
	default:
		k.queueForSession(sent)
		k.midLine = !isEnter
	}
}

// queueForSession gives the session a held tilde, and then the input.
func (k *keyFilter) queueForSession(input []byte) {
	if !k.enterPrompt.isOpen() {
		k.pendingInput.Write(k.heldTilde)
		k.pendingInput.Write(input)
	}
	k.heldTilde = nil
	k.midLine = true
}

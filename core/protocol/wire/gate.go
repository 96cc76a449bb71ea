package wire

import (
	"errors"
	"strconv"
	"strings"
)

// CredentialGate is one version of the gate token. Every machine sends the gate token together with
// its credential.
type CredentialGate struct {
	Version int64  `json:"version"` // starts at 1 and is never reused
	Value   string `json:"value"`   // 16 to 256 printable ASCII characters without spaces
}

const (
	minGateLen = 16
	maxGateLen = 256
)

var (
	errGateLine    = errors.New("it is not one line with a version and a value")
	errGateVersion = errors.New("the version is not a positive number")
	errGateValue   = errors.New("the value is not one word of 16 to 256 printable characters")
)

// ParseGateFile reads the content of a gate file: one line with a version and a
// value. White space around them is ignored. An error never quotes the content.
func ParseGateFile(text string) (CredentialGate, error) {
	f := strings.Fields(text)
	if len(f) != 2 || strings.ContainsAny(strings.TrimSpace(text), "\r\n") {
		return CredentialGate{}, errGateLine
	}
	n, err := strconv.ParseInt(f[0], 10, 64)
	if err != nil || n < 1 || n > 1<<53 {
		return CredentialGate{}, errGateVersion
	}
	g := CredentialGate{Version: n, Value: f[1]}
	return g, g.Check()
}

// Check returns an error unless the version and the value are valid.
func (g CredentialGate) Check() error {
	if g.Version < 1 {
		return errGateVersion
	}
	if len(g.Value) < minGateLen || len(g.Value) > maxGateLen {
		return errGateValue
	}

	for i := 0; i < len(g.Value); i++ {
		if g.Value[i] <= ' ' || g.Value[i] > '~' {
			return errGateValue
		}
	}

	return nil
}

// FileContent returns the content of a gate file with this token.
func (g CredentialGate) FileContent() string {
	return strconv.FormatInt(g.Version, 10) + " " + g.Value + "\n"
}

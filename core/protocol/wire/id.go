package wire

import (
	"crypto/rand"
	"encoding/base32"
	"errors"
	"strings"

	"fleet.example/fleet/core/protocol/wire/sessionid"
)

// MachineIDPrefix starts every machine ID.
const MachineIDPrefix = "m_"

// machineIDLen is the length of a machine ID. The 26 base32 characters after the prefix hold 128
// bits.
const machineIDLen = len(MachineIDPrefix) + 26

var idEncoding = base32.NewEncoding("abcdefghijklmnopqrstuvwxyz234567").WithPadding(base32.NoPadding)

// NewMachineID returns a new machine ID with 128 random bits.
func NewMachineID() string {
	var b [16]byte
	rand.Read(b[:]) // never fails: crypto/rand ends the program instead
	return MachineIDPrefix + idEncoding.EncodeToString(b[:])
}

// IsMachineID reports whether s has the form of a machine ID. It does not check whether the machine
// exists.
func IsMachineID(s string) bool {
	if len(s) != machineIDLen || !strings.HasPrefix(s, MachineIDPrefix) {
		return false
	}
	for _, c := range s[len(MachineIDPrefix):] {
		if !((c >= 'a' && c <= 'z') || (c >= '2' && c <= '7')) {
			return false
		}
	}
	return true
}

// NewSessionID returns a new session ID.
func NewSessionID() string { return sessionid.New() }

// IsSessionID reports whether s has the form of a session ID.
func IsSessionID(s string) bool { return sessionid.IsValid(s) }

// ErrName is returned by CheckName and CheckLabelValue.
var ErrName = errors.New("a name must have 1 to 63 characters from A-Z, a-z, 0-9, '.', '_' and '-', and must not begin with '-'")

// CheckName returns ErrName unless s is a valid name for a machine, label key,
// person, token or workspace. A name has 1 to 63 characters of [A-Za-z0-9._-]. It
// must not look like a machine ID, an option, or the path elements . and ..
func CheckName(s string) error {
	if s == "." || s == ".." || strings.HasPrefix(s, "-") {
		return ErrName
	}
	return checkNameChars(s)
}

func checkNameChars(s string) error {
	if len(s) < 1 || len(s) > 63 || IsMachineID(s) {
		return ErrName
	}
	for i := 0; i < len(s); i++ {
		c := s[i]
		if !isAlnum(c) && c != '.' && c != '_' && c != '-' {
			return ErrName
		}
	}
	return nil
}

// CheckLabelValue returns ErrName unless s is a valid label value. Values use the same characters as names.
// Because a value is never part of a path, it may also be empty, start with "-", or be "." or "..".
func CheckLabelValue(s string) error {
	if s == "" {
		return nil
	}
	return checkNameChars(s)
}

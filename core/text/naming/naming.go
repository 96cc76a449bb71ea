// Package naming has the plane's rules for the names and labels that users give to machines. fleet applies them too,
// so that it refuses a list of hosts before it has changed any of them.
//
// The package must know nothing about how a machine is stored.
package naming

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/redact"
)

// MaxLabels is the maximum number of labels of one machine.
const MaxLabels = 64

// ErrTooManyLabels is the error for a change that would give a machine more than MaxLabels labels.
var ErrTooManyLabels = errors.New("a machine can have at most 64 labels")

// CheckInIntervalLabel is the key of the label that chooses a longer check-in interval for a machine (R9). The prefix keeps a
// label that means something else from slowing a machine down.
const CheckInIntervalLabel = "fleet.interval"

// UnconfirmedLabel marks a machine whose identity rests on its own word. It gets no entry of --each, and no release with --env-file.
const UnconfirmedLabel = "unconfirmed"

// UnconfirmedNameValue is the value of UnconfirmedLabel for a machine that has chosen its name. Only its entry has that label.
const UnconfirmedNameValue = "name"

// ReplacedByLabel marks a machine whose place another one has taken. No release selects such a machine.
const ReplacedByLabel = "replaced-by"

// ReplacedNamePrefix returns the text that a replacement puts in front of the name of the old machine with this ID.
func ReplacedNamePrefix(id string) string { return "old-" + id[max(0, len(id)-4):] + "-" }

// CheckName validates a machine's name.
func CheckName(name string) error {
	if err := wire.CheckName(name); err != nil {
		return fmt.Errorf("name: %w", err)
	}
	return checkNotNetworkAddress(name)
}

// CheckLabelSyntax checks the characters and length of a label's key and value. The error says which of them is wrong.
func CheckLabelSyntax(key, value string) error {
	if err := wire.CheckName(key); err != nil {
		return fmt.Errorf("invalid label key %.64q: %w", key, err)
	}
	if wire.CheckLabelValue(value) != nil {
		return fmt.Errorf("invalid label %.130q: %w", key+"="+value, errLabelValue)
	}
	return nil
}

var errLabelValue = errors.New("a value can have up to 63 characters from A-Z, a-z, 0-9, '.', '_' and '-', and cannot be a machine ID")

// CheckLabels validates a machine's labels.
func CheckLabels(labels map[string]string) error {
	if len(labels) > MaxLabels {
		return ErrTooManyLabels
	}

	for _, key := range slices.Sorted(maps.Keys(labels)) {
		if err := CheckLabelSyntax(key, labels[key]); err != nil {
			return err
		}
		if err := checkNotNetworkAddress(labels[key]); err != nil {
			return fmt.Errorf("label %s: %w", key, err)
		}
	}

	if _, err := AllowedSilence(labels); err != nil {
		return err
	}
	if err := releasestate.CheckLabels(labels); err != nil {
		return err
	}

	if value, ok := labels[CheckInIntervalLabel]; ok {
		_, err := ParseCheckInInterval(value)
		return err
	}

	return nil
}

// ParseCheckInInterval parses the value of CheckInIntervalLabel. It returns 0 with an error.
func ParseCheckInInterval(value string) (time.Duration, error) {
	d, err := time.ParseDuration(value)
	if err != nil || d < time.Minute || d > wire.MaxCheckInInterval || d%time.Minute != 0 {
		return 0, fmt.Errorf("label %s: the value must be whole minutes from 1m to 1h, not %.64q", CheckInIntervalLabel, value)
	}
	return d, nil
}

func checkNotNetworkAddress(word string) error {
	if !redact.LooksLikeAddress(word) {
		return nil
	}
	problem := fmt.Sprintf("%q looks like a network address, which the plane does not store", word)
	if other := suggestNonAddressName(word); other != "" {
		problem += fmt.Sprintf("; if it is not an address, write it as %q", other)
	}
	return errors.New(problem)
}

// suggestNonAddressName returns the word with an "r" after as few of its last separators as it takes, or "".
func suggestNonAddressName(word string) string {
	for i := len(word) - 1; i >= 0; i-- {
		if !strings.ContainsRune(".-_", rune(word[i])) {
			continue
		}
		word = word[:i+1] + "r" + word[i+1:]
		if !redact.LooksLikeAddress(word) && wire.CheckLabelValue(word) == nil {
			return word
		}
	}
	return ""
}

// ReservedLabels has the keys with the prefix "fleet." that mean something.
var ReservedLabels = []string{releasestate.FreezeLabel, CheckInIntervalLabel, SilenceLabel, releasestate.WindowLabel}

// OwnLabels has the keys that fleet itself sets or interprets, except for those with releasestate.FrozenAtPrefix.
var OwnLabels = slices.Concat(ReservedLabels, []string{UnconfirmedLabel, ReplacedByLabel})

// IsOwnLabel reports whether fleet itself sets or interprets the key.
func IsOwnLabel(key string) bool {
	return slices.Contains(OwnLabels, key) || strings.HasPrefix(key, releasestate.FrozenAtPrefix)
}

// WarnOfUnknownLabel warns if a key has the prefix "fleet.", and means nothing.
func WarnOfUnknownLabel(key string, notef func(string, ...any)) {
	if strings.HasPrefix(key, "fleet.") && !IsOwnLabel(key) {
		notef("fleet: warning: the label %s has no effect; fleet recognizes %s", key, strings.Join(ReservedLabels, ", "))
	}
}

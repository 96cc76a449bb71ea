package machine

import (
	"fmt"

	"fleet.example/fleet/core/wire"
	"fleet.example/fleet/planed/redact"
)

// CheckName validates a machine name that a user has chosen.
func CheckName(name string) error {
	if err := wire.CheckName(name); err != nil {
		return fmt.Errorf("name: %w", err)
	}
	if redact.LooksLikeAddress(name) {
		return fmt.Errorf("%q looks like a network address, which the plane does not store", name)
	}
	return nil
}

// CheckLabels validates machine labels that a user has chosen.
func CheckLabels(labels map[string]string) error {
	if len(labels) > MaxLabels {
		return ErrTooManyLabels
	}
	for k, v := range labels {
		if wire.CheckName(k) != nil || wire.CheckLabelValue(v) != nil {
			return fmt.Errorf("label %.64q: %w", k, wire.ErrName)
		}
		if redact.LooksLikeAddress(v) {
			return fmt.Errorf("label %s: %q looks like a network address, which the plane does not store", k, v)
		}
	}
	if _, err := AllowedSilence(labels); err != nil {
		return err
	}
	if value, ok := labels[IntervalLabel]; ok {
		_, err := parseOwnInterval(value)
		return err
	}
	return nil
}

package machine

import (
	"maps"
	"net/netip"
	"regexp"
	"slices"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/redact"
)

// sanitizeFacts makes the facts that a machine reported safe to store (R18, R44). It drops a fact with a bad key or an
// empty value, and those beyond the limit. The keys are visited in order, so the same report always gives the same
// result.
func sanitizeFacts(reported map[string]string) map[string]string {
	kept := map[string]string{}
	custom := 0
	for _, key := range slices.Sorted(maps.Keys(reported)) {
		value := sanitizeFactValue(key, reported[key])
		if value == "" || wire.CheckName(key) != nil || redact.LooksLikeAddress(key) {
			continue
		}
		if !wire.IsBuiltInFact(key) {
			custom++
			if custom > wire.MaxCustomFacts {
				continue
			}
		}
		kept[key] = value
	}

	if len(kept) == 0 {
		return nil
	}

	return kept
}

func sanitizeFactValue(key, value string) string {
	switch {
	case key == wire.FactKernel && isKernelRelease(value):
		return value
	case key == wire.FactHostname && redact.LooksLikeAddress(value):
		return redact.Placeholder
	}
	return sanitize(value, wire.MaxFactValue, nil)
}

var kernelRelease = regexp.MustCompile(`^[2-9]\.[0-9]{1,2}\.[0-9][0-9A-Za-z._+~-]{0,60}$`)

// isKernelRelease reports whether s has the form of a Linux release. Many of them contain four small numbers in a
// row, such as 6.1.0-18-amd64 and 5.15.167.4-microsoft, which the filter for addresses would remove. Four numbers
// with nothing after them count as an address.
func isKernelRelease(s string) bool {
	_, err := netip.ParseAddr(s)
	return err != nil && kernelRelease.MatchString(s)
}

// RecordFacts stores the facts that came with the result of an order, and reports whether the row must be written. It
// then forgets the digest of the last body, because the row no longer matches that body.
func (r *Row) RecordFacts(reported map[string]string) bool {
	received := sanitizeFacts(reported)
	if received == nil || maps.Equal(received, r.Reported.Facts) {
		return false
	}
	r.Reported.Facts, r.Reported.BodyDigest = received, BodyDigest{}
	return true
}

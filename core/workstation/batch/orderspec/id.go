package orderspec

import (
	"crypto/sha256"
	"fmt"

	"fleet.example/fleet/core/protocol/wire"
)

// FirstRoundOrderID returns the order ID for the first round of a batch whose ID the user chose. It appends a hash of the
// user's name, so that two users can send the same machine batches with the same ID.
func FirstRoundOrderID(batch, person string) string {
	sum := sha256.Sum256([]byte(person))
	return withSuffix(batch, fmt.Sprintf(".%x", sum[:3]))
}

// OrderIDForRound returns the order ID for a round of a batch: "first" for round 0, and "first.r2" for the second retry.
func OrderIDForRound(first string, round int) string {
	if round == 0 {
		return first
	}
	return withSuffix(first, fmt.Sprintf(".r%d", round))
}

// withSuffix returns a valid order ID that ends in the suffix. If the result would be too long, a digest replaces the
// end of id, so that different IDs stay different.
func withSuffix(id, suffix string) string {
	if wire.IsOrderID(id + suffix) {
		return id + suffix
	}
	sum := sha256.Sum256([]byte(id))
	return fmt.Sprintf("%.32s-%x%s", id, sum[:4], suffix)
}

package depot

import (
	"crypto/hmac"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"fleet.example/fleet/core/secret"
)

// The HTTP paths of the built-in depot. A refusal has a line of text as its body.
const (
	// PathRooms grants a reservation (POST SignedRequest, answered with its text, see SignedReservation.Secret).
	PathRooms = "/v1/rooms"
	// PathTeam stores a team's list (PUT SignedRequest). Followed by /ID, it returns that team's former keys (GET).
	PathTeam = "/v1/team"
	// PathObjects, followed by an object's name, stores the object (PUT, with a bearer token) or returns it (GET).
	PathObjects = "/v1/objects/"
	// PathOutputs, followed by a slot's name, replaces all parts of its output with one object (PUT, with a bearer token).
	PathOutputs = "/v1/outputs/"
)

// MaxReservationLifetime is how long a reservation at the built-in depot can last.
const MaxReservationLifetime = 45 * 24 * time.Hour

// ReservationRequest is the text that a person signs, in wire.NamespaceRoom, to reserve space for one batch.
type ReservationRequest struct {
	DepotPin       string    `json:"pin"` // of the depot, which therefore cannot use the signature at another one
	SignedAt       time.Time `json:"signed_at"`
	Until          time.Time `json:"until"`
	SlotLimitBytes int64     `json:"limit_bytes"`      // of each slot
	Urgent         bool      `json:"urgent,omitempty"` // see ReserveOptions
}

// MemberListRequest is the text that a person signs, in wire.NamespaceDepotTeam, to let a team's members reserve space.
type MemberListRequest struct {
	DepotPin string `json:"pin"`
	ListText string `json:"list"` // the text of a signerfile.TeamList
}

// SignedRequest is a ReservationRequest or a MemberListRequest with its signature.
type SignedRequest struct {
	SignedText json.RawMessage `json:"text"`
	Signature  string          `json:"signature"`
}

// ReservationTerms are what a reservation allows. They are the readable part of each of its tokens, so the depot stores
// nothing about a reservation.
type ReservationTerms struct {
	ExpiresAt         time.Time
	SlotLimitBytes    int64
	SignerFingerprint string // the fingerprint of the person's key
}

// SignedReservation is the right to write to slots on some terms. It stays on the person's computer.
//
// Its text is TERMS.KEY, where KEY is an HMAC of TERMS under the depot's secret. A token is TERMS.MAC, where MAC is an
// HMAC of the slot's name under KEY.
type SignedReservation struct{ text secret.Text }

// NewSignedReservation is called by the depot. Each call returns a different reservation.
func NewSignedReservation(depotSecret secret.Text, t ReservationTerms) SignedReservation {
	terms := fmt.Sprintf("%d,%d,%s,%s", t.ExpiresAt.Unix(), t.SlotLimitBytes, t.SignerFingerprint, rand.Text())
	return signReservation(depotSecret, terms)
}

func signReservation(depotSecret secret.Text, terms string) SignedReservation {
	return SignedReservation{secret.FromString(terms + "." + hmacHex(depotSecret.Reveal(), "room", terms))}
}

// Secret returns the reservation's text.
func (r SignedReservation) Secret() secret.Text { return r.text }

// SlotWriteToken returns the right to write to one slot.
func (r SignedReservation) SlotWriteToken(slot Slot) secret.Text { return r.tokenForScope(slot.name) }

func (r SignedReservation) tokenForScope(slot string) secret.Text {
	terms, key, _ := strings.Cut(r.text.Reveal(), ".")
	return secret.FromString(terms + "." + hmacHex(key, "slot", slot))
}

// CheckToken is called by the depot. It returns the terms of a token if the token is for the slot with this name. The
// terms may have expired.
func CheckToken(depotSecret, token secret.Text, slot string) (t ReservationTerms, valid bool) {
	terms, _, _ := strings.Cut(token.Reveal(), ".")
	want := signReservation(depotSecret, terms).tokenForScope(slot)
	if !hmac.Equal([]byte(want.Reveal()), []byte(token.Reveal())) {
		return ReservationTerms{}, false
	}
	var until int64
	_, err := fmt.Sscan(strings.ReplaceAll(terms, ",", " "), &until, &t.SlotLimitBytes, &t.SignerFingerprint)
	t.ExpiresAt = time.Unix(until, 0)
	return t, err == nil
}

package orderformat

import (
	"bytes"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"fmt"

	"fleet.example/fleet/core/protocol/machinekey"
	"fleet.example/fleet/core/protocol/wire"
)

// Ticket is what a machine and a submitter both remember of an order, so that the machine can prove its result (R48).
//
// The signature covers the order's ID, its digest and the exit code, so it is valid for no other command. The challenge
// derives from the salt of the order's leaf, which is fresh and travels only in the encrypted order. An HMAC with it
// therefore shows the submitter that a key is the machine's, even if an attacker controls the plane and knows the AudienceKey.
type Ticket struct {
	Digest    string `json:"digest"`
	Challenge string `json:"challenge,omitempty"` // empty if the order is not part of a batch
	Evidence  string `json:"evidence,omitempty"`  // see Evidence; only a machine keeps it
}

// ticketDigits is the length of each value. A journal keeps thousands of tickets in memory, and 128 bits suffice.
const ticketDigits = 32

// Ticket returns the ticket of an order. "content" is what was encrypted: the order's text, or a Batch.Leaf.
func (a AudienceKey) Ticket(o *wire.Order, content []byte) (Ticket, error) {
	digest, err := a.contentDigest(o)
	t := Ticket{Digest: digest[:ticketDigits]}
	if IsLeaf(content) {
		salt, _, _ := bytes.Cut(content[len(leafPrefix):], []byte(" "))
		t.Challenge = shortMAC(bytes.ToLower(salt), "fleet-order-challenge")
	}
	return t, err
}

func shortMAC(key []byte, message string) string {
	h := hmac.New(sha256.New, key)
	h.Write([]byte(message))
	return hex.EncodeToString(h.Sum(nil)[:ticketDigits/2])
}

func (t Ticket) keyMAC(key machinekey.Public) string {
	if t.Challenge == "" {
		return ""
	}
	return shortMAC([]byte(t.Challenge), string(key))
}

// Result is how an order has ended.
type Result struct {
	Machine, Order string // the IDs
	Exit           int
}

func (r Result) statement(digest string) []byte {
	return fmt.Appendf(nil, "order %q\ndigest %q\nexit %d\n", r.Order, digest, r.Exit)
}

// Prove signs the result of the order with this ticket.
func (r Result) Prove(key *machinekey.Key, t Ticket) (wire.ResultProof, error) {
	signature, err := key.Sign(machinekey.Result, r.Machine, r.statement(t.Digest))
	if err != nil {
		return wire.ResultProof{}, err
	}
	return wire.ResultProof{Digest: t.Digest, Signature: base64.StdEncoding.EncodeToString(signature), Voucher: t.keyMAC(key.Public()),
		Evidence: t.Evidence}, nil
}

// SignedBy reports whether the key has signed the result, for an order with the digest in the proof.
func (r Result) SignedBy(key machinekey.Public, p wire.ResultProof) bool {
	signature, err := base64.StdEncoding.DecodeString(p.Signature)
	return err == nil && key.Verify(machinekey.Result, r.Machine, r.statement(p.Digest), signature) == nil
}

// VouchedKey returns the key in a proof, if the machine that has decrypted the ticket's order vouches for it, or else "".
func (t Ticket) VouchedKey(p wire.ResultProof) machinekey.Public {
	signature, _ := base64.StdEncoding.DecodeString(p.Signature) // Claimed refuses what is left of a damaged one
	key, err := machinekey.ClaimedKey(signature)
	if err != nil || t.Challenge == "" || !hmac.Equal([]byte(t.keyMAC(key)), []byte(p.Voucher)) {
		return ""
	}
	return key
}

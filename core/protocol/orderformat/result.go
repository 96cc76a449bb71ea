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

// ResultTicket is what a machine and a submitter both remember of an order, so that the machine can prove its result (R48).
//
// The signature covers the order's ID, its digest and the exit code, so it is valid for no other command. The challenge
// derives from the salt of the order's leaf, which is fresh and travels only in the encrypted order. An HMAC with it
// therefore shows the submitter that a key is the machine's, even if an attacker controls the plane and knows the AudienceKey.
type ResultTicket struct {
	ContentDigest   string `json:"digest"`
	ChallengeSecret string `json:"challenge,omitempty"` // empty if the order is not part of a batch
	EvidenceDigest  string `json:"evidence,omitempty"`  // see EvidenceDigest; only a machine keeps it
}

// ticketDigits is the length of each value. A journal keeps thousands of tickets in memory, and 128 bits suffice.
const ticketDigits = 32

// ResultTicket returns the ticket of an order. "content" is what was encrypted: the order's text, or a BatchTree.LeafWithProof.
func (a AudienceKey) ResultTicket(o *wire.Order, content []byte) (ResultTicket, error) {
	digest, err := a.contentDigest(o)
	t := ResultTicket{ContentDigest: digest[:ticketDigits]}
	if IsLeaf(content) {
		salt, _, _ := bytes.Cut(content[len(leafPrefix):], []byte(" "))
		t.ChallengeSecret = shortMAC(bytes.ToLower(salt), "fleet-order-challenge")
	}
	return t, err
}

func shortMAC(key []byte, message string) string {
	h := hmac.New(sha256.New, key)
	h.Write([]byte(message))
	return hex.EncodeToString(h.Sum(nil)[:ticketDigits/2])
}

func (t ResultTicket) machineKeyMAC(key machinekey.Public) string {
	if t.ChallengeSecret == "" {
		return ""
	}
	return shortMAC([]byte(t.ChallengeSecret), string(key))
}

// Result is how an order has ended.
type Result struct {
	MachineID, OrderID string // the IDs
	ExitStatus         int
}

func (r Result) statementToSign(digest string) []byte {
	return fmt.Appendf(nil, "order %q\ndigest %q\nexit %d\n", r.OrderID, digest, r.ExitStatus)
}

// SignProof signs the result of the order with this ticket.
func (r Result) SignProof(key *machinekey.Key, t ResultTicket) (wire.ResultProof, error) {
	signature, err := key.Sign(machinekey.Result, r.MachineID, r.statementToSign(t.ContentDigest))
	if err != nil {
		return wire.ResultProof{}, err
	}

	proof := wire.ResultProof{OrderDigestPrefix: t.ContentDigest, Signature: base64.StdEncoding.EncodeToString(signature),
		KeyVoucher: t.machineKeyMAC(key.Public()), TeamRecordEvidence: t.EvidenceDigest}
	if t.EvidenceDigest != "" {
		signature, err = key.SignRaw(machinekey.Evidence, r.MachineID, r.evidenceStatement(proof))
		proof.EvidenceSignature = base64.StdEncoding.EncodeToString(signature)
	}
	return proof, err
}

func (r Result) evidenceStatement(p wire.ResultProof) []byte {
	return fmt.Appendf(nil, "order %q\ndigest %q\nevidence %q\n", r.OrderID, p.OrderDigestPrefix, p.TeamRecordEvidence)
}

// EvidenceSignedBy reports whether the key has signed the proof's evidence for the team's record (R52).
func (r Result) EvidenceSignedBy(key machinekey.Public, p wire.ResultProof) bool {
	signature, err := base64.StdEncoding.DecodeString(p.EvidenceSignature)
	return err == nil && key.VerifyRaw(machinekey.Evidence, r.MachineID, r.evidenceStatement(p), signature) == nil
}

// SignedBy reports whether the key has signed the result, for an order with the digest in the proof.
func (r Result) SignedBy(key machinekey.Public, p wire.ResultProof) bool {
	signature, err := base64.StdEncoding.DecodeString(p.Signature)
	return err == nil && key.Verify(machinekey.Result, r.MachineID, r.statementToSign(p.OrderDigestPrefix), signature) == nil
}

// VouchedMachineKey returns the key in a proof, if the machine that has decrypted the ticket's order vouches for it, or else "".
func (t ResultTicket) VouchedMachineKey(p wire.ResultProof) machinekey.Public {
	signature, _ := base64.StdEncoding.DecodeString(p.Signature) // UnverifiedSignerKey refuses what is left of a damaged one
	key, err := machinekey.UnverifiedSignerKey(signature)
	if err != nil || t.ChallengeSecret == "" || !hmac.Equal([]byte(t.machineKeyMAC(key)), []byte(p.KeyVoucher)) {
		return ""
	}
	return key
}

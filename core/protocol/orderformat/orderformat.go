// Package orderformat encrypts orders for their machines and decrypts them there.
//
// An order is a signed text (wire.Order). The workstation encrypts the text and its signature for the
// machine, so the plane cannot read them. The plane still needs to know which orders are equal, which ones
// replace each other, and which ones must not run at the same time. For that, it gets digests of the relevant
// fields. Each digest is keyed with the machine's audience (AudienceKey.Audience), which the plane never
// learns. The plane therefore cannot recover these fields by hashing likely guesses.
//
// # The signed text
//
// The text is wire.Order as JSON, with the schema fleet.order-text/v1. A machine refuses an order with unknown fields.
// fleet encrypts the signature, followed by the text, with age for the key in "recipient".
//
// For an agent that does not know batches, the signature is an SSHSIG of the text. With a file of allowed signers,
// OpenSSH verifies it:
//
//	ssh-keygen -Y verify -f allowed_signers -I dana -n fleet-order@v1 -s order.sig < order.json
//
// For all other agents, the user signs once, in the namespace `fleet-batch@v1`. The signed message is the line
// `fleet-batch-root/v1 ROOT`, where ROOT is the root of a hash tree in hexadecimal. Each machine gets the signature,
// the line `fleet-batch-member/v1 SALT HASH…` with 18 hashes, and its own text.
//
//	leaf = SHA-256(0x00 || SALT || text)
//	node = SHA-256(0x01 || the smaller || the larger of the next HASH and the previous value)
//
// The last node is the root. batch.go has the invariants of the tree.
//
// A request to end an order is the text fleet.stop-text/v1, with the fields "order", "machine", "audience" and
// "signed_at". It is signed and encrypted in the same way. It does not apply to an order that was signed more than an
// hour after it.
//
// The package knows neither planes nor SSH.
package orderformat

import (
	"bytes"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"

	"filippo.io/age"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

// AudienceKey is what a workstation must know about a machine to send it orders. fleet never takes it on the plane's
// word, because the plane could substitute its own key (R37). It comes from the machine over SSH, from `agentd id`, or
// from the team's signed entry. A machine that joins can also send it through the plane, protected by a secret that the
// plane does not know.
type AudienceKey struct {
	Audience      string // derived from the installation ID; see wire.Identity.OrderAudience
	EncryptionKey string // the public part of the machine's age key, which is random
}

var errAudienceKey = errors.New("it is not a valid encryption key; agentd id --audience prints the machine's encryption key")

// ParseAudienceKey reads the format produced by AudienceKey.String.
func ParseAudienceKey(s string) (AudienceKey, error) {
	audience, recipient, _ := strings.Cut(s, ".")
	a := AudienceKey{audience, recipient}
	b, err := hex.DecodeString(audience)
	if err != nil || len(b) != sha256.Size || audience != strings.ToLower(audience) {
		return AudienceKey{}, errAudienceKey
	}
	//lint:ignore SA1019 released programs accept only X25519 keys
	if r, err := age.ParseX25519Recipient(recipient); err != nil || r.String() != recipient {
		return AudienceKey{}, errAudienceKey
	}
	return a, nil
}

func (a AudienceKey) String() string { return a.Audience + "." + a.EncryptionKey }

// announcementPrefix begins the result of AudienceKey.RenewalAnnouncement.
const announcementPrefix = "renewed-"

// RenewalAnnouncement returns a text with which a machine can tell its new key through the plane. It is authenticated with the
// audience, which the plane does not know. The plane can only repeat an earlier text, whose key decrypts nothing for it.
func (a AudienceKey) RenewalAnnouncement() string {
	return announcementPrefix + a.EncryptionKey + "-" + a.keyedDigest("new recipient", []byte(a.EncryptionKey))[:32]
}

// IsRenewalAnnouncement reports whether the text has the form of a RenewalAnnouncement.
func IsRenewalAnnouncement(text string) bool { return strings.HasPrefix(text, announcementPrefix) }

// WithAnnouncedKey returns the same audience with the key from a RenewalAnnouncement of the same machine.
func (a AudienceKey) WithAnnouncedKey(announcement string) (AudienceKey, error) {
	recipient, _, _ := strings.Cut(strings.TrimPrefix(announcement, announcementPrefix), "-")
	next, err := ParseAudienceKey(a.Audience + "." + recipient)
	if err != nil || !hmac.Equal([]byte(next.RenewalAnnouncement()), []byte(announcement)) {
		return AudienceKey{}, errors.New("it is incomplete, or it does not come from this machine")
	}
	return next, nil
}

// AudienceKeyFromIdentity returns the audience and key in an agent's identity as a string, or "" if the agent is too old to
// support orders.
func AudienceKeyFromIdentity(id wire.Identity) string {
	if id.OrderRecipientKey == "" {
		return ""
	}
	return AudienceKey{id.OrderAudience, id.OrderRecipientKey}.String()
}

// keyedDigest returns a digest of the value, keyed with a.Audience so that the plane cannot compute it.
func (a AudienceKey) keyedDigest(purpose string, value []byte) string {
	h := hmac.New(sha256.New, []byte(a.Audience))
	h.Write([]byte(purpose + "\x00"))
	h.Write(value)
	return hex.EncodeToString(h.Sum(nil))
}

// SealOrder encrypts an order for the machine. `text` is the order as it was signed, or a BatchTree.LeafWithProof. The order's Audience and
// Recipient must match a.
func (a AudienceKey) SealOrder(o *wire.Order, text, signature []byte) (*wire.OrderSubmission, error) {
	if o.Audience != a.Audience || o.Recipient != a.EncryptionKey {
		return nil, errors.New("the order was signed for a different encryption key")
	}

	sealed, err := a.seal(text, signature)
	if err != nil {
		return nil, err
	}

	s := &wire.OrderSubmission{MachineID: o.Machine, ID: o.ID, Alone: o.Alone, ExpiresAt: wire.Time(o.ExpiresAt), SealedOrder: sealed}
	s.InTurn = o.InTurn
	s.Repair = o.Repair
	s.IsRelay = o.Relay != nil
	s.NotBefore = wire.Time(o.NotBefore)
	s.Window = o.Window

	s.ContentDigest, err = a.contentDigest(o)
	if err != nil {
		return nil, err
	}

	s.WorkspaceDigest = a.WorkspaceDigest(o)
	if o.Replaces != "" {
		s.ReplacesDigest = a.keyedDigest("replaces", []byte(o.Replaces))
	}

	return s, nil
}

// contentDigest returns wire.OrderSubmission.ContentDigest.
func (a AudienceKey) contentDigest(o *wire.Order) (string, error) {
	// Clear the fields that vary between submissions, so that a resubmitted order has the same content digest.
	same := *o
	same.SignedAt = wire.HashedTime{}
	same.ExpiresAt = wire.HashedTime{}
	same.Recipient = ""
	same.NotBefore = wire.HashedTime{} // a person can give it relative to the time of signing
	same.Depot = o.Depot.StableContent()
	same.Each = o.Each.StableContent()
	b, err := json.Marshal(same)
	return a.keyedDigest("content", b), err
}

// SealStop encrypts a stop for the machine. `leaf` is the stop's BatchTree.LeafWithProof.
func (a AudienceKey) SealStop(s *wire.OrderStop, leaf, signature []byte) (wire.SealedStop, error) {
	sealed, err := a.seal(leaf, signature)
	if err == nil && len(sealed) > wire.MaxSealedStop {
		err = fmt.Errorf("the encrypted stop request is %d bytes (limit %d)", len(sealed), wire.MaxSealedStop)
	}
	return wire.SealedStop{MachineID: s.Machine, OrderID: s.OrderID, Sealed: sealed}, err
}

// WorkspaceDigest returns a keyed digest of the order's workspace name, or "" if the order has no workspace.
func (a AudienceKey) WorkspaceDigest(o *wire.Order) string {
	if o.Workspace == "" {
		return ""
	}
	return a.keyedDigest("lane", []byte(o.Workspace))
}

func (a AudienceKey) seal(text, signature []byte) ([]byte, error) {
	//lint:ignore SA1019 released programs accept only X25519 keys
	r, err := age.ParseX25519Recipient(a.EncryptionKey)
	if err != nil {
		return nil, errAudienceKey
	}

	var b bytes.Buffer
	w, err := age.Encrypt(&b, r)
	if err != nil {
		return nil, fmt.Errorf("cannot encrypt the order: %w", err)
	}

	for _, part := range [][]byte{bytes.TrimSpace(signature), {'\n'}, text} {
		if _, err := w.Write(part); err != nil {
			return nil, fmt.Errorf("cannot encrypt the order: %w", err)
		}
	}

	if err := w.Close(); err != nil {
		return nil, fmt.Errorf("cannot encrypt the order: %w", err)
	}
	if b.Len() > wire.MaxSealedOrder {
		return nil, fmt.Errorf("the encrypted order is %d bytes (limit %d)", b.Len(), wire.MaxSealedOrder)
	}

	return b.Bytes(), nil
}

// DecryptionKey is the machine's private key for orders.
type DecryptionKey struct{ ageIdentity *age.X25519Identity }

// NewDecryptionKey generates a key pair for encrypting orders.
func NewDecryptionKey() (*DecryptionKey, error) {
	//lint:ignore SA1019 released programs accept only X25519 keys
	id, err := age.GenerateX25519Identity()
	if err != nil {
		return nil, fmt.Errorf("cannot create a key for orders: %w", err)
	}
	return &DecryptionKey{id}, nil
}

// ParseDecryptionKey parses a private key in the format produced by DecryptionKey.Secret.
func ParseDecryptionKey(s secret.Text) (*DecryptionKey, error) {
	id, err := age.ParseX25519Identity(strings.TrimSpace(s.Reveal()))
	if err != nil {
		return nil, errors.New("the key for orders is damaged") // do not wrap err, because its text might contain the key
	}
	return &DecryptionKey{id}, nil
}

// Secret returns the private key in text form, for storage in a private file.
func (k *DecryptionKey) Secret() secret.Text { return secret.FromString(k.ageIdentity.String()) }

// Recipient returns the public key, which is used as AudienceKey.EncryptionKey.
func (k *DecryptionKey) Recipient() string { return k.ageIdentity.Recipient().String() }

// ErrUnreadable means that an order is damaged or encrypted for another key.
var ErrUnreadable = errors.New("the order is damaged or encrypted for another key")

const endOfSignature = "-----END SSH SIGNATURE-----\n"

// Decrypt returns the content of an age file that is no larger than an order, such as wire.PerMachineFile.SealedArchive.
func (k *DecryptionKey) Decrypt(sealed []byte) ([]byte, error) {
	if len(sealed) > wire.MaxSealedOrder {
		return nil, ErrUnreadable
	}

	r, err := age.Decrypt(bytes.NewReader(sealed), k.ageIdentity)
	if err != nil {
		return nil, ErrUnreadable
	}

	b, err := io.ReadAll(r)
	if err != nil {
		return nil, ErrUnreadable
	}

	return b, nil
}

// DecryptSignedText decrypts an order. It does not check the signature.
func (k *DecryptionKey) DecryptSignedText(sealed []byte) (text, signature []byte, err error) {
	b, err := k.Decrypt(sealed)
	if err != nil {
		return nil, nil, err
	}
	i := bytes.Index(b, []byte(endOfSignature))
	if i < 0 {
		return nil, nil, ErrUnreadable
	}
	i += len(endOfSignature)
	return b[i:], b[:i], nil
}

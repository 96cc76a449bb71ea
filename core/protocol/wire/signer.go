package wire

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"time"
)

// SchemaSigners is the schema of Signers.
const SchemaSigners = "fleet.signers/v1"

// Signer is a public key whose signatures a machine accepts (R37).
type Signer struct {
	Fingerprint string `json:"fingerprint"` // as ssh-keygen -l prints it: SHA256:…
	Comment     string `json:"comment"`     // the key's comment; can be empty
	OrdersOnly  bool   `json:"orders_only"` // the key can sign orders, but not the plane's URL and trust roots
	PublicKey   string `json:"key"`         // in the format of authorized_keys, without a comment
	// Limits is nil unless the key is limited. OrdersOnly is then true.
	Limits *SignerLimits `json:"limits,omitempty"`
}

// SignerLimits says what a limited key may run, and for how long. At least one field is set. With only ValidUntil, the key
// may sign any order until its time runs out.
type SignerLimits struct {
	AllowedCommands [][]string      `json:"commands,omitempty"` // each is compared with the whole of Order.Argv
	AllowedScripts  []AllowedScript `json:"scripts,omitempty"`  // the scripts that the key may run
	ValidUntil      Time            `json:"until,omitzero"`     // from this time on, the machine starts no order of the key
	// AllowFiles lets the key bring files to its scripts. PublishableReleases has the names of the releases that it may publish.
	AllowFiles          bool     `json:"files,omitempty"`
	PublishableReleases []string `json:"releases,omitempty"`

	// FetchDirs has the directories below which the key may fetch regular files. Each is a clean, absolute path.
	FetchDirs []string `json:"fetch,omitempty"`
	// OnMachineTags has a tag, derived from the order audience, for each machine on which the key counts. If it is
	// absent, the key counts on all.
	OnMachineTags []string `json:"on,omitempty"`
	// SourceSelector has the labels by which a person has chosen OnMachineTags. It grants nothing.
	SourceSelector string `json:"selector,omitempty"`
	ViewOnly       bool   `json:"view,omitempty"` // the key reads states at the plane, and signs nothing
}

// MachineTagFromAudience names a machine in SignerLimits.OnMachineTags, given its audience alone or with its encryption
// key. The plane chooses a machine's ID and can change its labels, but has no part in the audience. The tag does not reveal
// the audience.
func MachineTagFromAudience(address string) string {
	audience, _, _ := strings.Cut(address, ".")
	sum := sha256.Sum256([]byte("fleet-machine-tag " + audience))
	return base64.RawURLEncoding.EncodeToString(sum[:12])
}

// AllowedScript is a script that a limited key may run without arguments.
type AllowedScript struct {
	SHA256 string `json:"sha256"` // the script's SHA-256, in hex
	Name   string `json:"name"`   // replaces the name in the order
}

// ScriptDigest returns the SHA-256 of an Order.Script, in hexadecimal.
func ScriptDigest(script []byte) string {
	sum := sha256.Sum256(script)
	return hex.EncodeToString(sum[:])
}

// SignerKind says which rights a signer has.
type SignerKind string

// Values of SignerKind.
const (
	SignerFull       SignerKind = "full"        // any order, and the plane's URL and trust roots
	SignerOrdersOnly SignerKind = "orders-only" // any order
	SignerLimited    SignerKind = "limited"     // what SignerLimits allows
	SignerUnstated   SignerKind = "unknown"     // only in a report: the agent does not tell the kinds
)

// Kind returns the kind of the signer.
func (s Signer) Kind() SignerKind {
	switch {
	case s.Limits != nil:
		return SignerLimited
	case s.OrdersOnly:
		return SignerOrdersOnly
	}
	return SignerFull
}

// HasAllowlist reports whether the key may run only listed commands and scripts. A key that has AllowFiles or
// PublishableReleases and neither of these may run nothing.
func (s Signer) HasAllowlist() bool {
	l := s.Limits
	if l == nil {
		return false
	}

	namesWork := len(l.AllowedCommands)+len(l.AllowedScripts)+len(l.PublishableReleases) > 0
	return namesWork || l.AllowFiles || s.NeedsAccessFeature()
}

// NeedsAccessFeature reports whether the key has limits that only an agent with FeatureAccess knows.
func (s Signer) NeedsAccessFeature() bool {
	l := s.Limits
	return l != nil && (len(l.FetchDirs)+len(l.OnMachineTags) > 0 || l.ViewOnly)
}

// IsValidOnMachine reports whether the key has its rights on the machine with this audience, given alone or with the
// encryption key.
func (s Signer) IsValidOnMachine(address string) bool {
	return s.Limits == nil || len(s.Limits.OnMachineTags) == 0 || slices.Contains(s.Limits.OnMachineTags, MachineTagFromAudience(address))
}

// IsViewOnly reports whether the key may only read states.
func (s Signer) IsViewOnly() bool { return s.Limits != nil && s.Limits.ViewOnly }

// MayPublish reports whether the key may write versions of a release, unless it has expired.
func (s Signer) MayPublish(release string) bool {
	if !s.HasAllowlist() {
		return true
	}
	return !s.IsViewOnly() && slices.Contains(s.Limits.PublishableReleases, release)
}

// ExpiresAt returns when the key's time runs out, or the zero time.
func (s Signer) ExpiresAt() time.Time {
	if s.Limits == nil {
		return time.Time{}
	}
	return s.Limits.ValidUntil.Time
}

// Expired reports whether the key's time has run out.
func (s Signer) Expired(now time.Time) bool {
	return s.Limits != nil && !s.Limits.ValidUntil.IsZero() && !now.Before(s.Limits.ValidUntil.Time)
}

// SameRights reports whether two signers have the same kind and limits.
func (s Signer) SameRights(other Signer) bool {
	if s.Limits == nil || other.Limits == nil {
		return s.Kind() == other.Kind()
	}
	a, b := s.Limits, other.Limits
	runsSame := slices.EqualFunc(a.AllowedCommands, b.AllowedCommands, slices.Equal) && slices.Equal(a.AllowedScripts, b.AllowedScripts)
	reachesSame := slices.Equal(a.FetchDirs, b.FetchDirs) && slices.Equal(a.OnMachineTags, b.OnMachineTags) && a.ViewOnly == b.ViewOnly
	publishesSame := a.AllowFiles == b.AllowFiles && slices.Equal(a.PublishableReleases, b.PublishableReleases)
	return runsSame && reachesSame && publishesSame && a.ValidUntil.Equal(b.ValidUntil.Time)
}

// MaxReportedSigners is the maximum length of CheckBody.SignerFingerprints.
const MaxReportedSigners = 256

// MaxReportedExpiries limits SignerKinds.ValidUntilByKey.
const MaxReportedExpiries = 16

// SignerKinds completes CheckBody.SignerFingerprints. A key that is in neither list is a full signer. Of the limits, only the time
// leaves the machine, because the plane must not learn commands (R39).
type SignerKinds struct {
	OrdersOnlyKeys []string `json:"orders_only,omitempty"`
	LimitedKeys    []string `json:"limited,omitempty"`
	// ValidUntilByKey has SignerLimits.ValidUntil by fingerprint, for at most MaxReportedExpiries keys.
	ValidUntilByKey map[string]Time `json:"until,omitempty"`
	// Incomplete means that the machine may accept more keys: it has too many to report, or cannot read their list.
	Incomplete bool `json:"incomplete,omitempty"`
	// TeamReport is nil unless the machine holds the chain of a team's lists.
	TeamReport *TeamReport `json:"team,omitempty"`
}

// TeamReport says which list of its team a machine has applied (R49).
type TeamReport struct {
	TeamIdentity     string `json:"identity"` // the digest of the team's first list
	MemberListDigest string `json:"list"`     // the digest of the list in force
	ListNumber       int64  `json:"number"`   // the version number of the member list
	// FormerKeysWithLogins has the fingerprints of the former keys that are in the account's authorized_keys.
	FormerKeysWithLogins []string `json:"logins,omitempty"`
	Signature            []byte   `json:"signature,omitempty"` // the machine's signature of its report
}

// WithinSizeLimits reports whether a report is small enough to be stored.
func (r *TeamReport) WithinSizeLimits() bool {
	const maxDigest, maxSignature = 80, 256
	isMalformed := func(s string) bool { return !IsFingerprint(s) }
	return len(r.TeamIdentity) <= maxDigest && len(r.MemberListDigest) <= maxDigest && len(r.Signature) <= maxSignature &&
		len(r.FormerKeysWithLogins) <= MaxReportedSigners && !slices.ContainsFunc(r.FormerKeysWithLogins, isMalformed)
}

// AddExpiry records until when a key counts, unless the report is full. It skips the zero time, and a year that JSON
// cannot carry.
func (k *SignerKinds) AddExpiry(fingerprint string, until Time) {
	if year := until.UTC().Year(); year <= 1 || year > 9999 || len(k.ValidUntilByKey) == MaxReportedExpiries {
		return
	}
	if k.ValidUntilByKey == nil {
		k.ValidUntilByKey = map[string]Time{}
	}
	k.ValidUntilByKey[fingerprint] = until
}

// KindOf returns the kind of a reported key. k may be nil.
func (k *SignerKinds) KindOf(fingerprint string) SignerKind {
	switch {
	case k == nil:
		return SignerUnstated
	case slices.Contains(k.OrdersOnlyKeys, fingerprint):
		return SignerOrdersOnly
	case slices.Contains(k.LimitedKeys, fingerprint):
		return SignerLimited
	}
	return SignerFull
}

// MachineSigners is what a machine last reported to the plane about its signers. Nobody has verified it.
type MachineSigners struct {
	Signers []ReportedSigner `json:"signers"` // the keys whose orders the machine accepts
	// Incomplete means that the machine may accept other keys too. That is also so before its first check-in.
	Incomplete  bool        `json:"incomplete,omitempty"`
	CheckInAgeS *float64    `json:"age_s"`          // the age of the machine's last check-in by the plane's clock; null before the first
	TeamReport  *TeamReport `json:"team,omitempty"` // the member list that the machine has applied; absent if it reports none
	// ValidUntilByKey is SignerKinds.ValidUntilByKey. It serves only for warnings.
	ValidUntilByKey map[string]Time `json:"until,omitempty"`
}

// TextToSign returns the text that the machine signs. It covers all of the report but CheckInAgeS and ValidUntilByKey.
// s.TeamReport must not be nil.
func (s MachineSigners) TextToSign() []byte {
	text := fmt.Appendf(nil, "team %q\nlist %q %d\nincomplete %t\n",
		s.TeamReport.TeamIdentity, s.TeamReport.MemberListDigest, s.TeamReport.ListNumber, s.Incomplete)
	for _, key := range s.Signers {
		text = fmt.Appendf(text, "signer %q %q\n", key.Fingerprint, key.Kind)
	}
	for _, fingerprint := range s.TeamReport.FormerKeysWithLogins {
		text = fmt.Appendf(text, "login %q\n", fingerprint)
	}
	return text
}

// ReportedSigner is one key of a MachineSigners.
type ReportedSigner struct {
	Fingerprint string     `json:"fingerprint"` // the key's fingerprint, as ssh-keygen -l prints it
	Kind        SignerKind `json:"kind"`        // the key's rights
}

// Signers is the document that `agentd signers ls` prints.
type Signers struct {
	Schema  string   `json:"schema"`
	Signers []Signer `json:"signers"` // the keys whose orders the machine accepts
}

// IsFingerprint reports whether s is the fingerprint of an SSH key, as ssh-keygen -l prints it: SHA256:…. It
// accepts base64 padding.
func IsFingerprint(s string) bool {
	sum, ok := strings.CutPrefix(s, "SHA256:")
	raw, err := base64.RawStdEncoding.DecodeString(strings.TrimSuffix(sum, "="))
	return ok && err == nil && len(sum) <= 44 && len(raw) == sha256.Size
}

package teamdir

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"fleet.example/fleet/core/protocol/teamlist"
)

// The names in a team's directory.
const (
	ListsDir     = "members"
	PeopleDir    = "people"
	MachinesDir  = "machines"
	SettingsDir  = "settings"
	KeysDir      = "keys"
	SettingsFile = "plane" // only in the old format, without a chain
)

// View is a summary of what this workstation has accepted from the team's directory. It omits the machines, because
// every command reads it.
type View struct {
	Dir      string `json:"dir"`
	DirStamp string `json:"stamp"` // the directory's stamp from before the directory was read
	// MachinesRevision changes whenever the accepted machines change.
	MachinesRevision string `json:"revision"`

	MemberList List   `json:"list"`
	ListDigest string `json:"list_digest"`
	ListSigner string `json:"list_signer"` // the fingerprint of the key that signed MemberList
	// TrustAnchor is what the user gave this workstation to confirm that the team is the right one. It is either the team's
	// pin, which is the digest of a member list, or the fingerprint of an administrator's key.
	TrustAnchor string `json:"anchor"`
	// CheckoutBehind is true if the directory no longer contains MemberList, for example after checking out an old commit. This
	// workstation then signs no changes.
	CheckoutBehind bool `json:"behind,omitempty"`

	People   []Person  `json:"people"`
	Settings *Settings `json:"settings,omitempty"`
	Problems []string  `json:"problems,omitempty"` // the files that were refused, and why

	// Chain is nil for a team without a chain.
	Chain *ChainView `json:"chain,omitempty"`
}

// ChainView holds the extra fields of a View for a team whose member lists form a chain (see Mode).
type ChainView struct {
	IdentityDigest teamlist.Digest `json:"identity"`
	CurrentListPin teamlist.Digest `json:"pin"` // the digest of View.MemberList
	TeamPublicKey  string          `json:"key"` // the team's public age key
	// Carrier says whether git or the depot distributes the directory. The odd JSON name is a message: an older fleet
	// rejects the unknown field and prints its name.
	Carrier teamlist.Carrier `json:"carrier_that_needs_a_newer_fleet,omitempty"`
	// UnsealedWorkstations lists the member workstations, by public key, for which nobody has encrypted the team's current private
	// key yet.
	UnsealedWorkstations []string `json:"unsealed,omitempty"`
	// OtherForkSides lists the other branches if the member list has forked.
	OtherForkSides []ForkBranch `json:"sides,omitempty"`
	// ListWithheld is true if a fork or a missing member list makes it unclear who has access. This workstation then sends
	// no member list to machines or the depot.
	ListWithheld bool `json:"withheld,omitempty"`
	// PluginPins holds the plugins that the team has pinned, sorted by name.
	PluginPins []PluginPin `json:"plugins,omitempty"`
}

// ForkBranch describes the newest member list on one branch of a fork.
type ForkBranch struct {
	HeadListPin    teamlist.Digest `json:"pin"`    // the digest of the list, as for --team-pin
	HeadListNumber int64           `json:"number"` // the version number of the list
	Signer         string          `json:"signer"` // a fingerprint
}

// WithholdsMemberList returns ChainView.ListWithheld, or false for a team without a chain.
func (v *View) WithholdsMemberList() bool { return v.Chain != nil && v.Chain.ListWithheld }

// HasBuiltInDepot reports whether the team has a depot that is not a bucket.
func (v *View) HasBuiltInDepot() bool {
	return v.Settings != nil && v.Settings.Depot != nil && v.Settings.Depot.Bucket == ""
}

// KeyHolder returns the user who has this key, and the key. Both are nil if nobody in the team has it.
func (v *View) KeyHolder(fingerprint string) (*Person, *Key) {
	for i := range v.People {
		keys := v.People[i].Keys
		j := slices.IndexFunc(keys, func(k Key) bool { return k.Fingerprint == fingerprint })
		if j >= 0 {
			return &v.People[i], &keys[j]
		}
	}
	return nil, nil
}

// NamesByFingerprint maps key fingerprints to user names. For a removed key, it appends " (removed)" to the name.
func (v *View) NamesByFingerprint() map[string]string {
	names := map[string]string{}
	for _, f := range v.MemberList.FormerKeys {
		names[f.Fingerprint] = f.MemberName + " (removed)"
	}
	for _, p := range v.People {
		for _, key := range p.Keys {
			names[key.Fingerprint] = p.Name
		}
	}
	return names
}

// WorkstationAgeKeys returns the public age keys of all members' workstations.
func (v *View) WorkstationAgeKeys() []string {
	var readers []string
	for _, p := range v.People {
		readers = append(readers, p.ReaderAgeKeys...)
	}
	return readers
}

// DirStamp returns a value that changes whenever a file of the directory does. It reads no content.
func DirStamp(dir string) string {
	h := sha256.New()
	add := func(name string) {
		info, err := os.Lstat(filepath.Join(dir, name))
		if err != nil {
			return
		}
		fmt.Fprintln(h, name, info.Size(), info.Mode(), info.ModTime().UnixNano(), info.Sys().(*syscall.Stat_t).Ino)
	}

	add(SettingsFile)
	for _, sub := range []string{ListsDir, PeopleDir, MachinesDir, SettingsDir, KeysDir, ImagesDir} {
		found, _ := listFileNames(dir, sub) // ReadAndVerify reports the error
		for _, name := range found {
			add(filepath.Join(sub, name))
			if strings.HasSuffix(name, fencedSuffix) { // an older fleet skips this file, so a view that it stored must not look current
				fmt.Fprintln(h, fencedSuffix)
			}
			if sub == SettingsDir && strings.Contains(name, pinFileMark) { // likewise, its view has no pins
				fmt.Fprintln(h, pinFileMark)
			}
		}
	}

	return hex.EncodeToString(h.Sum(nil))
}

// TrustAnchorFlag returns the flag and value that a new workstation must pass to verify this team, such as "--team-pin
// sha256:…".
func (v *View) TrustAnchorFlag() string {
	if v.Mode().HasChain() {
		return "--team-pin " + string(v.Chain.CurrentListPin)
	}
	return "--team-admin " + v.ListSigner
}

// SignerName returns the name of the user who has or had a key, or else its fingerprint.
func (v *View) SignerName(fingerprint string) string {
	return cmp.Or(v.NamesByFingerprint()[fingerprint], fingerprint)
}

package depot

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/url"
	"strings"
	"time"
)

// PathDirectories, followed by a team's ID, returns a DirectoryPage (GET, with the parameters "after" and "invitation") or
// takes a DirectoryDeposit (POST). Both need a Pass, which ID/pass returns (POST SignedRequest). ID/invitations/NAME uses up an
// invitation (DELETE).
const PathDirectories = "/v1/directories/"

// StatusNoTeam answers a request for the directory of a team whose list the depot lacks.
const StatusNoTeam = http.StatusGone

// The limits of a directory, in bytes of JSON.
const (
	MaxDepositBytes   = 40 << 20 // it has room for the largest file
	MaxDirectoryBytes = 256 << 20
	// DirectoryPageBytes is the size at which a page takes no further pack.
	DirectoryPageBytes = 4 << 20
)

// DirectoryPack is files of a team's directory that were stored together. The depot keeps the packs in sequence, for ever.
type DirectoryPack struct {
	// MemberLists and KeyAdditions say who is in the team, and SealedKeys has the team's private keys. They map names to contents.
	MemberLists  map[string][]byte `json:"lists,omitempty"`
	KeyAdditions map[string][]byte `json:"additions,omitempty"`
	SealedKeys   map[string][]byte `json:"halves,omitempty"`
	// SealedFiles is such a map of all other files, encrypted for the public age key RecipientKey.
	SealedFiles  []byte `json:"sealed,omitempty"`
	RecipientKey string `json:"key,omitempty"`
}

// KeyEnvelope has private keys of the team, sealed for an invitation or as a backup. The depot gives it only to one SSH key.
type KeyEnvelope struct {
	InvitationName string    `json:"invitation"` // a result of InvitationName
	ForFingerprint string    `json:"for"`        // a fingerprint
	Until          time.Time `json:"until,omitzero"`
	SealedTeamKeys []byte    `json:"sealed"`
}

// HashedInvitationName returns what stands for the public age key of an invitation in a depot.
func HashedInvitationName(reader string) string { return hmacHex(reader, "invitation") }

// DirectoryDeposit adds to a directory. The depot takes all of it or answers with a conflict.
type DirectoryDeposit struct {
	// ListDigest is the digest of the writer's list. It must be the depot's, or follow it by the lists of the pack. A deposit with
	// only additions needs none.
	ListDigest string         `json:"list,omitempty"`
	Pack       *DirectoryPack `json:"pack,omitempty"`
	Envelopes  []KeyEnvelope  `json:"envelopes,omitempty"`
}

// DirectoryPage is the packs that follow a cursor. Nothing has verified it.
type DirectoryPage struct {
	ListDigest         string `json:"list"`          // the digest of the depot's list
	DirectoryPublicKey string `json:"key,omitempty"` // that list's key for the directory

	Packs  []json.RawMessage `json:"packs,omitempty"`
	Cursor string            `json:"cursor"`
	More   bool              `json:"more,omitempty"`
	// CursorRestarted means that the depot does not know the caller's cursor, and has begun with its first pack.
	CursorRestarted bool `json:"restarted,omitempty"`

	// SealedEnvelope is KeyEnvelope.SealedTeamKeys for the caller's key and invitation.
	SealedEnvelope []byte `json:"envelope,omitempty"`
	// CallerMayStore is true for a key with all rights. ServedInvitations then lists those that need no envelope under
	// DirectoryPublicKey.
	CallerMayStore    bool     `json:"may_store,omitempty"`
	ServedInvitations []string `json:"served,omitempty"`
}

// ReadDirectoryPage returns the next page of the directory of b.Pass. "invitation" is a InvitationName, or "".
func (b BuiltIn) ReadDirectoryPage(ctx context.Context, after, invitation string) (page DirectoryPage, err error) {
	query := url.Values{"after": {after}, "invitation": {invitation}}
	r := request{method: http.MethodGet, path: PathDirectories + b.Pass.Team + "?" + query.Encode(),
		maxResponseBytes: MaxDepositBytes + 2*DirectoryPageBytes, idleTimeout: ReserveTimeout}
	text, err := b.Pass.do(ctx, b.Client, r)
	if err == nil && json.Unmarshal(text, &page) != nil {
		return page, errors.New("the depot returned an invalid team directory page")
	}
	return page, err
}

// AddToDirectory stores a deposit in the directory of b.Pass.
func (b BuiltIn) AddToDirectory(ctx context.Context, deposit DirectoryDeposit) error {
	body, err := json.Marshal(deposit)
	if err != nil {
		return err
	}
	_, err = b.Pass.do(ctx, b.Client, request{method: http.MethodPost, path: PathDirectories + b.Pass.Team,
		bodyParts: [][]byte{body}, maxResponseBytes: maxShortResponseBytes})
	return err
}

// ConsumeInvitation makes the depot drop the envelopes of an invitation, and take no further ones. It can be repeated.
func (b BuiltIn) ConsumeInvitation(ctx context.Context, name string) error {
	_, err := b.Pass.do(ctx, b.Client, request{method: http.MethodDelete, path: PathDirectories + b.Pass.Team + "/invitations/" + name,
		maxResponseBytes: maxShortResponseBytes})
	return err
}

// PathOwnTeams returns the IDs of the teams in which a key is an administrator's, one on each line (POST SignedRequest,
// with a PassRequest that names no team).
const PathOwnTeams = "/v1/own-teams"

// AdministeredTeams asks PathOwnTeams. "sign" is as in Pass. The caller must validate the IDs.
func (b BuiltIn) AdministeredTeams(ctx context.Context, sign func(message []byte) ([]byte, error)) ([]string, error) {
	body, err := b.signPassRequest("", sign)
	if err != nil {
		return nil, err
	}
	text, err := b.do(ctx, request{method: http.MethodPost, path: PathOwnTeams, bodyParts: [][]byte{body},
		maxResponseBytes: maxShortResponseBytes, idleTimeout: ReserveTimeout})
	return strings.Fields(string(text)), err
}

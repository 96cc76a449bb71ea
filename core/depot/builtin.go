package depot

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"regexp"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

// BuiltIn is the Storage for the built-in depot.
type BuiltIn struct {
	*Client
	// Pass is needed for the directory and the shelf of a team whose directory the depot keeps. It can be nil.
	Pass *Pass
}

// tokenPattern matches a signed reservation or a token.
const tokenPattern = `^[0-9A-Za-z,:+/]+\.[0-9a-f]{64}$`

// Get implements Storage.
func (b BuiltIn) Get(ctx context.Context, o Object) ([]byte, error) {
	return b.Download(ctx, PathObjects+o.Name())
}

// Connect opens a connection for later requests, by asking for an object that does not exist.
func (b BuiltIn) Connect(ctx context.Context) error {
	if _, err := b.Get(ctx, Object{Slot: RandomSlot(), Stream: StreamOutput}); !errors.Is(err, ErrObjectNotFound) {
		return err
	}
	return nil
}

// Locate implements Storage.
func (b BuiltIn) Locate(o Object) (*Client, string, error) {
	return b.Client, PathObjects + o.Name(), nil
}

// Reserve implements Storage.
func (b BuiltIn) Reserve(ctx context.Context, need ReserveOptions) (Reservation, error) {
	signed, err := b.requestReservation(ctx, PathRooms, need)
	if err != nil {
		return nil, err
	}
	return &builtInReservation{b.Client, signed, need.Until.UTC()}, nil
}

func (b BuiltIn) requestReservation(ctx context.Context, path string, need ReserveOptions) (SignedReservation, error) {
	if need.SigningNeedsTouch {
		probeCtx, cancel := context.WithTimeout(ctx, ReserveTimeout)
		defer cancel()
		if err := b.Connect(probeCtx); err != nil {
			return SignedReservation{}, err
		}
	}

	text, err := json.Marshal(ReservationRequest{DepotPin: b.pin, SignedAt: time.Now().UTC(), Until: need.Until.UTC(),
		SlotLimitBytes: need.SlotLimitBytes, Urgent: need.UseEmergencySpace})
	if err != nil {
		return SignedReservation{}, err
	}

	signature, err := need.Sign(text)
	if err != nil {
		return SignedReservation{}, err
	}

	body, err := json.Marshal(SignedRequest{SignedText: text, Signature: string(signature)})
	if err != nil {
		return SignedReservation{}, err
	}

	ctx, cancel := context.WithTimeout(ctx, ReserveTimeout)
	defer cancel()

	signed, err := b.do(ctx, request{method: http.MethodPost, path: path, bodyParts: [][]byte{body}, maxResponseBytes: maxShortResponseBytes})
	if err != nil {
		return SignedReservation{}, err
	}

	if valid, _ := regexp.Match(tokenPattern, signed); !valid {
		return SignedReservation{}, errors.New("the depot returned an invalid storage reservation")
	}

	return SignedReservation{secret.FromString(string(signed))}, nil
}

// SendMemberList gives the depot a team's list. sign() signs a message in wire.NamespaceDepotTeam.
func (b BuiltIn) SendMemberList(ctx context.Context, list []byte, sign func(message []byte) ([]byte, error)) error {
	_, err := b.doSignedTeamRequest(ctx, request{method: http.MethodPut, path: PathTeam, maxResponseBytes: maxShortResponseBytes}, list, sign)
	return err
}

// FetchMemberListChain returns the text of the teamlist.Update that the depot holds of a team. Nothing has verified it.
func (b BuiltIn) FetchMemberListChain(ctx context.Context, team string, sign func(message []byte) ([]byte, error)) ([]byte, error) {
	return b.doSignedTeamRequest(ctx, request{method: http.MethodPost, path: PathTeam + "/" + team + "/chain", maxResponseBytes: 16 << 20}, nil, sign)
}

func (b BuiltIn) doSignedTeamRequest(ctx context.Context, r request, list []byte, sign func(message []byte) ([]byte, error)) ([]byte, error) {
	text, err := json.Marshal(MemberListRequest{DepotPin: b.pin, ListText: string(list)})
	if err != nil {
		return nil, err
	}

	signature, err := sign(text)
	if err != nil {
		return nil, err
	}

	body, err := json.Marshal(SignedRequest{SignedText: text, Signature: string(signature)})
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(ctx, teamRequestTimeout)
	defer cancel()

	r.bodyParts = [][]byte{body}
	return b.do(ctx, r)
}

// FormerKeyFingerprints returns the fingerprints that the depot refuses because a team has removed them.
func (b BuiltIn) FormerKeyFingerprints(ctx context.Context, team string) ([]string, error) {
	ctx, cancel := context.WithTimeout(ctx, ReserveTimeout)
	defer cancel()
	text, err := b.do(ctx, request{method: http.MethodGet, path: PathTeam + "/" + team, maxResponseBytes: 1 << 20})
	return strings.Fields(string(text)), err
}

// TeamState is what a depot says about a team.
type TeamState struct {
	ListDigest string `json:"list,omitempty"` // the digest of the list in force, if the depot holds a chain
	// FormerKeysInSigners has the fingerprints of the team's former keys that are in the depot's file of signers.
	FormerKeysInSigners []string `json:"in_signers,omitempty"`
}

// TeamState asks the depot about the team with this ID.
func (b BuiltIn) TeamState(ctx context.Context, team string) (state TeamState, err error) {
	ctx, cancel := context.WithTimeout(ctx, ReserveTimeout)
	defer cancel()
	text, err := b.do(ctx, request{method: http.MethodGet, path: PathTeam + "/" + team + "/list", maxResponseBytes: 1 << 20})
	if err != nil {
		return state, err
	}
	err = json.Unmarshal(text, &state)
	return state, err
}

const teamRequestTimeout = 2 * time.Minute // a step of the lists has about 2 MiB

type builtInReservation struct {
	client    *Client
	signed    SignedReservation
	expiresAt time.Time
}

func (r *builtInReservation) Until() time.Time { return r.expiresAt }

func (r *builtInReservation) Grant(slot Slot, _ ...string) (wire.DepotGrant, error) {
	return wire.DepotGrant{URL: r.client.url, Pin: r.client.pin, Token: r.signed.SlotWriteToken(slot).Reveal(),
		ValidUntil: wire.HashedTime{Time: r.expiresAt}}, nil
}

func (r *builtInReservation) ObjectURL(o Object) (string, error) { return PathObjects + o.Name(), nil }

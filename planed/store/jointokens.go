package store

import (
	"context"
	"fmt"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/machine"
)

// MaxImageTokens is how many images with a join token one person can have.
const MaxImageTokens = 1000

// ErrTooManyImages means that a person has MaxImageTokens images.
var ErrTooManyImages = fmt.Errorf("too many disk images (limit %d per user)", MaxImageTokens)

// JoinTokens is the part of a store that handles join tokens. Machines.Admit stores the token of an admission.
type JoinTokens interface {
	// AddImageToken returns ErrExists if the digest is in use, or ErrTooManyImages.
	AddImageToken(ctx context.Context, d secret.Digest, name, key string, by machine.Requester, now time.Time) error
	// RevokeImageToken returns ErrNotFound for an unknown token. It needs the token's maker, or a person who manages all machines.
	RevokeImageToken(ctx context.Context, d secret.Digest, by machine.Requester, now time.Time) error
	// MachineForJoinToken returns the ID of the machine whose admission has the token, or "" for the token of an image. The
	// error is ErrNotFound if the token is unknown or has ended. MachineForJoinToken only reads, because anybody can
	// present a token.
	MachineForJoinToken(ctx context.Context, d secret.Digest, now time.Time) (machine string, err error)
	// JoinTokens lists the tokens that have not ended.
	JoinTokens(ctx context.Context, now time.Time) (wire.JoinTokens, error)
}

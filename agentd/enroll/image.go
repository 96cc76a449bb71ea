package enroll

import (
	"context"
	"errors"
	"io/fs"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/join"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/system/durable"
)

// askFor is how long AwaitAsCopy asks. The first-boot service then starts over, and so notices a new serial number.
const askFor = 10 * time.Minute

// ImagePlane is the part of planeclient.Client that AwaitAsCopy uses.
type ImagePlane interface {
	EnrollImage(ctx context.Context, credential secret.Text, r wire.ImageRequest) (wire.EnrollPollAnswer, error)
}

// FutureCredential returns the secret with which a copy of an image asks, and creates it at the first call. It outlasts a
// boot, so that a machine still joins if it was off when somebody approved it.
func FutureCredential(file string) (secret.Text, error) {
	err := durable.CreateFile(file, []byte(secret.New("fm_").Reveal()), 0o600)
	if err != nil && !errors.Is(err, fs.ErrExist) {
		return secret.Text{}, err
	}
	b, err := durable.ReadPrivate(file, 256)
	return secret.Of(string(b)), err
}

// AwaitAsCopy repeats a request until a person has approved it. It returns at the first failure, because the caller tries again.
func AwaitAsCopy(ctx context.Context, p ImagePlane, key join.ImageKey, credential secret.Text, r join.Request) (Approved, error) {
	sealed, err := key.SealRequest(r)
	if err != nil {
		return Approved{}, err
	}
	for end := time.Now().Add(askFor); time.Now().Before(end); {
		got, err := p.EnrollImage(ctx, credential, wire.ImageRequest{InstallationDigest: r.Installation.Hex(), Sealed: sealed})
		if err != nil {
			return Approved{}, err
		}
		if got.Status == wire.EnrollApproved && wire.IsMachineID(got.Machine) && got.Generation > 0 {
			return Approved{EnrollPollAnswer: got, Secret: credential}, nil
		}
		select {
		case <-ctx.Done():
			return Approved{}, ctx.Err()
		case <-time.After(time.Duration(min(max(got.PollS, 1), 60)) * time.Second):
		}
	}
	return Approved{}, fault.New(fault.NeedPerson, "not_approved", "nobody has approved the machine yet")
}

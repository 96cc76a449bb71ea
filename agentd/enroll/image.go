package enroll

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"path/filepath"
	"time"

	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/agentd/plane"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/join"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/durable"
)

// imageRequestTimeout is how long a copy asks. The first-boot service then starts over, and so notices a new serial number.
const imageRequestTimeout = 10 * time.Minute

// ErrKeysTaken means that the keys of a copy belong to another device, or to a machine that was deleted.
var ErrKeysTaken = errors.New("the keys on this disk were already used to join")

// ImagePlane is the part of planeclient.Client that an ImageEnrollment uses.
type ImagePlane interface {
	RequestImageEnrollment(ctx context.Context, credential secret.Text, r wire.ImageRequest) (wire.EnrollPollAnswer, error)
}

// Rotator is the part of plane.Client that an ImageEnrollment uses.
type Rotator interface {
	RegisterNextSecret(ctx context.Context, cred credential.Credential, r wire.RotateRequest) error
}

// ImageEnrollment is a copy of a disk image that has not joined yet.
//
// The invariant: one approval admits one device (R7). A disk that was copied after its first boot gives several devices
// the same keys, and nothing in their hardware need differ. A device therefore makes another secret after the approval,
// and joins only when the plane has rotated the approved credential to that secret. The plane does so for one secret.
// The secret is on the disk before the plane learns of it, so Join can be repeated after a crash or a lost answer.
type ImageEnrollment struct {
	FirstBootDir, DataDir string // the directories of the first-boot service and of the agent
	ImageKey              join.ImageKey
	Plane                 ImagePlane
	Rotator               Rotator
}

// storedApproval is the content of the file named "approval".
type storedApproval struct {
	Answer    wire.EnrollPollAnswer `json:"answer"`
	OwnSecret string                `json:"secret"`
}

func (e ImageEnrollment) approvalFile() string { return filepath.Join(e.FirstBootDir, "approval") }
func (e ImageEnrollment) requestSecretFile() string {
	return filepath.Join(e.FirstBootDir, "credential")
}

// EnsureRequestSecret returns the secret with which the copy asks, and creates it at the first call. It outlasts a boot, so that a
// machine still joins if it was off when somebody approved it.
func (e ImageEnrollment) EnsureRequestSecret() (secret.Text, error) {
	err := durable.WriteNewFile(e.requestSecretFile(), []byte(secret.New("fm_").Reveal()), 0o600)
	if err != nil && !errors.Is(err, fs.ErrExist) {
		return secret.Text{}, err
	}
	b, err := durable.ReadPrivate(e.requestSecretFile(), 256)
	return secret.FromString(string(b)), err
}

// Join waits for the approval, and makes it this device's own. "asking" is the result of EnsureRequestSecret. Join returns at the
// first failure, because the caller tries again. After ErrKeysTaken, the next try has new keys.
func (e ImageEnrollment) Join(ctx context.Context, asking secret.Text, r join.ApprovalRequest) (ApprovedMachine, error) {
	var got ApprovedMachine
	a, err := e.loadOrAwaitApproval(ctx, asking, r)
	if err == nil {
		got, err = e.rotateToOwnSecret(ctx, asking, a)
	}
	if errors.Is(err, ErrKeysTaken) {
		err = errors.Join(err, e.removeIdentityFiles())
	}
	return got, err
}

// loadOrAwaitApproval returns the stored approval, or waits for one and stores it.
func (e ImageEnrollment) loadOrAwaitApproval(ctx context.Context, asking secret.Text, r join.ApprovalRequest) (a storedApproval, err error) {
	if err := durable.ReadJSON(e.approvalFile(), &a); err != nil || a.OwnSecret != "" {
		return a, err
	}
	if a.Answer, err = e.awaitApproval(ctx, asking, r); err != nil {
		return a, err
	}

	a.OwnSecret = secret.New("fm_").Reveal()
	text, err := json.Marshal(a)
	if err != nil {
		return a, err
	}

	return a, durable.WriteFile(e.approvalFile(), text, 0o600)
}

// awaitApproval repeats a request until a person has approved it.
func (e ImageEnrollment) awaitApproval(ctx context.Context, asking secret.Text, r join.ApprovalRequest) (got wire.EnrollPollAnswer, err error) {
	sealed, err := e.ImageKey.SignAndSealRequest(r)
	if err != nil {
		return got, err
	}

	for end := time.Now().Add(imageRequestTimeout); time.Now().Before(end); {
		got, err = e.Plane.RequestImageEnrollment(ctx, asking,
			wire.ImageRequest{InstallationDigest: r.InstallationDigest.Hex(), SealedIdentity: sealed, CanMakeNewKeys: true})
		switch {
		case err != nil:
			return got, err
		case got.Status == wire.EnrollTaken:
			return got, ErrKeysTaken
		case got.Status == wire.EnrollApproved && wire.IsMachineID(got.MachineID) && got.CredentialGeneration > 0:
			return got, nil
		}

		select {
		case <-ctx.Done():
			return got, ctx.Err()
		case <-time.After(time.Duration(min(max(got.PollIntervalS, 1), 60)) * time.Second):
		}
	}

	return got, fault.New(fault.NeedPerson, "not_approved", "the machine has not been approved yet")
}

// rotateToOwnSecret stages the device's own secret, and repeats the request with that secret, whose first use ends the rotation.
func (e ImageEnrollment) rotateToOwnSecret(ctx context.Context, asking secret.Text, a storedApproval) (ApprovedMachine, error) {
	shared := credential.Credential{MachineID: a.Answer.MachineID, Generation: a.Answer.CredentialGeneration, Secret: asking}
	own := credential.Credential{MachineID: shared.MachineID, Generation: shared.Generation + 1, Secret: secret.FromString(a.OwnSecret)}
	request := wire.RotateRequest{NewGeneration: own.Generation, NewSecretDigest: own.Secret.Digest().Hex()}
	err := e.Rotator.RegisterNextSecret(ctx, shared, request)
	rotated := refusalCode(err) == wire.CodeBehind // by another device, or by an earlier try of this one
	if err == nil || rotated {
		err = e.Rotator.RegisterNextSecret(ctx, own, request)
	}

	switch code := refusalCode(err); {
	case code == wire.CodeRevoked, code == wire.CodeUnauthorized && rotated:
		return ApprovedMachine{}, ErrKeysTaken
	case code == wire.CodeUnauthorized: // another device has staged its secret meanwhile, or the plane was restored
		return ApprovedMachine{}, errors.Join(err, durable.Remove(e.approvalFile()))
	case err != nil:
		return ApprovedMachine{}, err
	}

	a.Answer.CredentialGeneration = own.Generation
	return ApprovedMachine{EnrollPollAnswer: a.Answer, Secret: own.Secret}, nil
}

// refusalCode returns "" unless the error is an answer of the plane.
func refusalCode(err error) string {
	if r, refused := errors.AsType[*plane.Refusal](err); refused {
		return r.Code
	}
	return ""
}

// removeIdentityFiles removes the files last by which the plane knows the copy, so an interrupted call leads to ErrKeysTaken again.
func (e ImageEnrollment) removeIdentityFiles() error {
	data := func(name string) string { return filepath.Join(e.DataDir, name) }
	for _, file := range []string{data(agentpath.JournalPublicKeyFile), data(agentpath.OrderJournalFile), data(agentpath.SigningKeyFile),
		e.requestSecretFile(), data(agentpath.InstallationFile), e.approvalFile()} {
		if err := durable.Remove(file); err != nil {
			return err
		}
	}
	return nil
}

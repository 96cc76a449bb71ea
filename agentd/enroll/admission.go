package enroll

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/agentd/plane"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/tooold"
	"fleet.example/fleet/core/protocol/join"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/system/backoff"
	"fleet.example/fleet/core/text/printable"
)

// joinTimeout is how long JoinWithAdmission tries to reach the plane. At a first boot, the network can come up late.
const joinTimeout = 5 * time.Minute

// JoinWithAdmission uses an admission file. It creates the machine's own secret, and stages it as generation 2 with the credential
// from the file. That credential is never installed, and the first check-in makes it outdated. Until that check-in,
// JoinWithAdmission can be repeated. Request.MachineReport and Request.ShowCode are not used.
func JoinWithAdmission(ctx context.Context, p *plane.Client, file *join.Admission, r Request) (*wire.Credential, error) {
	sealed, err := file.SealAudienceKey(r.AudienceKey)
	if !file.OneTimeKeys.Empty() {
		sealed, err = file.OneTimeKeys.SignAndSealKeys(file.MachineID, join.PublicKeys{AudienceKey: r.AudienceKey, SigningKey: r.SigningKey})
	}
	if err != nil {
		return nil, fmt.Errorf("cannot encrypt the machine's keys: %w", err)
	}

	own := secret.New("fm_")
	first := credential.Credential{MachineID: file.MachineID, Generation: 1, Secret: file.InitialCredential}
	request := wire.RotateRequest{NewGeneration: 2, NewSecretDigest: own.Digest().Hex(),
		Join: &wire.Joining{InstallationDigest: r.InstallationID.Digest().Hex(), SealedAudienceKey: sealed}}

	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()

	delays := backoff.Delays{First: time.Second, Limit: 15 * time.Second}
	for tries := 0; ; tries++ {
		failure := p.RegisterNextSecret(ctx, first, request)
		if failure == nil {
			return &wire.Credential{Schema: wire.SchemaCredential, MachineID: file.MachineID, Generation: request.NewGeneration, Secret: own.Reveal(),
				Plane: file.Plane, GateToken: file.JoinToken}, nil
		}

		if err := explainPermanentFailure(failure, file); err != nil {
			return nil, err
		}
		if tries == 0 {
			r.Noticef("%s; retrying for %v", failure, joinTimeout)
		}
		if tries == 1 && r.NetworkHint != "" && !errors.As(failure, new(*plane.Refusal)) {
			r.Noticef("%s", r.NetworkHint)
		}

		err := delays.Wait(ctx)
		if errors.Is(err, context.DeadlineExceeded) {
			return nil, fault.New(fault.Unreachable, "plane_unreachable", "cannot join at %s: %w", file.Plane.URL, failure).
				WithHint("run the same command again")
		}
		if err != nil {
			return nil, err
		}
	}
}

// explainPermanentFailure explains a failure that another try cannot change. It returns nil for other failures.
func explainPermanentFailure(failure error, file *join.Admission) error {
	if errors.Is(failure, plane.ErrNotJoined) {
		return fault.New(fault.Refused, tooold.CodePlane, "%w", failure).WithHint("update planed on all replicas, and admit the machine again")
	}

	r, ok := errors.AsType[*plane.Refusal](failure)
	if !ok {
		return nil
	}

	rebuilt := "if you rebuilt this host: " + printable.ShellCommand("fleet", "admit", file.MachineName, "--replace")
	switch {
	case r.Code == wire.CodeBehind:
		return fault.New(fault.Refused, "admission_used", "the admission of %s was already used", file.MachineName).
			WithHint("each machine needs its own file from fleet admit; if you do not recognize the machine that used this one, run: fleet delete %s\n%s",
				file.MachineID, rebuilt)
	case r.Code == wire.CodeRevoked:
		return fault.New(fault.Refused, "admission_deleted", "the admission of %s was deleted", file.MachineName).
			WithHint("create a new admission file with fleet admit")
	case r.Code == wire.CodeUnauthorized:
		return fault.New(fault.Refused, "admission_refused",
			"the plane refused the admission of %s: it has expired, was used, or has an outdated gate token", file.MachineName).
			WithHint("the file's expiry time is %s; run fleet show %s to see its state\n%s",
				file.ExpiresAt.Local().Format(time.DateTime), file.MachineID, rebuilt)
	case r.HTTPStatus == http.StatusConflict:
		return fault.New(fault.Refused, "admission_refused", "cannot join as %s: this installation is already registered as another machine", file.MachineName).
			WithHint("delete that record; if this machine is a copy of that one, build the disk image without the agent's data directory")
	case r.HTTPStatus == http.StatusBadRequest:
		return fault.New(fault.Refused, "admission_refused", "the plane refused the admission of %s: %w", file.MachineName, failure)
	}

	return nil
}

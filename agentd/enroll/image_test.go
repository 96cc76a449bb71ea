package enroll

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/agentd/plane"
	"fleet.example/fleet/core/protocol/join"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/system/agentpath"
)

// approvingPlane has approved one credential, and rotates it as a plane does.
type approvingPlane struct {
	earlier, current, next string // digests
	rotations              int
	after                  func(rotation int) error // its error replaces the answer
}

func (p *approvingPlane) RequestImageEnrollment(_ context.Context, asking secret.Text, _ wire.ImageRequest) (wire.EnrollPollAnswer, error) {
	if asking.Digest().Hex() != p.current {
		return wire.EnrollPollAnswer{Status: wire.EnrollTaken}, nil
	}
	return wire.EnrollPollAnswer{Status: wire.EnrollApproved, MachineID: wire.NewMachineID(), CredentialGeneration: 1}, nil
}

func (p *approvingPlane) RegisterNextSecret(_ context.Context, by credential.Credential, r wire.RotateRequest) error {
	switch by.Secret.Digest().Hex() {
	case p.earlier:
		return &plane.Refusal{Code: wire.CodeBehind}
	case p.next:
		p.earlier = p.current
		p.current = p.next
		p.next = ""
	case p.current:
		p.next = r.NewSecretDigest
	default:
		return &plane.Refusal{Code: wire.CodeUnauthorized}
	}

	p.rotations++
	return p.after(p.rotations)
}

var sharedSecret = secret.FromString("the credential in the image")

func bootedCopy(t *testing.T, p *approvingPlane) ImageEnrollment {
	c := ImageEnrollment{FirstBootDir: t.TempDir(), DataDir: t.TempDir(), ImageKey: join.NewImageKey(), Plane: p, Rotator: p}
	if _, err := EnsureInstallationID(c.DataDir); err != nil {
		t.Fatal(err)
	}
	return c
}

func TestOneApprovalAdmitsOneDevice(t *testing.T) { // R7
	for twinAfter := 1; twinAfter <= 2; twinAfter++ {
		p := &approvingPlane{current: sharedSecret.Digest().Hex()}
		copies := []ImageEnrollment{bootedCopy(t, p), bootedCopy(t, p)}
		results := make([]error, len(copies))
		try := func(i int) { _, results[i] = copies[i].Join(t.Context(), sharedSecret, join.ApprovalRequest{}) }

		p.after = func(rotation int) error {
			if rotation == twinAfter {
				try(1)
			}
			return nil
		}

		try(0)
		if results[0] != nil {
			try(0)
		}

		joined := 0
		for i, err := range results {
			_, missing := os.Stat(filepath.Join(copies[i].DataDir, agentpath.InstallationFile))
			if err == nil {
				joined++
			}
			if (err == nil) != (missing == nil) || err != nil && !errors.Is(err, ErrKeysTaken) {
				t.Errorf("after rotation %d, device %d: got %v, and for its keys %v", twinAfter, i, err, missing)
			}
		}

		if joined != 1 {
			t.Errorf("after rotation %d: %d devices have joined", twinAfter, joined)
		}
	}
}

func TestCopyKeepsApprovalAfterLostAnswer(t *testing.T) { // R6
	for lost := 1; lost <= 2; lost++ {
		p := &approvingPlane{current: sharedSecret.Digest().Hex(), after: func(rotation int) error {
			if rotation == lost {
				return os.ErrDeadlineExceeded
			}
			return nil
		}}

		c := bootedCopy(t, p)
		if _, err := c.Join(t.Context(), sharedSecret, join.ApprovalRequest{}); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Fatalf("answer %d: got %v", lost, err)
		}

		got, err := c.Join(t.Context(), sharedSecret, join.ApprovalRequest{})
		if err != nil || got.CredentialGeneration != 2 || got.Secret.Digest().Hex() != p.current {
			t.Errorf("answer %d: got generation %d, %v", lost, got.CredentialGeneration, err)
		}
	}
}

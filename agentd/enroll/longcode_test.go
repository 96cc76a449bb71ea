package enroll

import (
	"context"
	"testing"
	"testing/synctest"

	"fleet.example/fleet/core/protocol/join"
	"fleet.example/fleet/core/protocol/orderformat"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

// sealingPlane approves at the first poll.
type sealingPlane struct {
	old          bool // the plane ignores the sealed address
	sealedSigner []byte
}

func (p *sealingPlane) Enroll(_ context.Context, r wire.EnrollRequest) (wire.EnrollAnswer, error) {
	return wire.EnrollAnswer{Code: "ABCD-EFGH", ExpiresS: 600, KeepsAudienceKey: !p.old && len(r.SealedAudienceKey) > 0}, nil
}

func (p *sealingPlane) PollEnroll(context.Context, secret.Text) (wire.EnrollPollAnswer, error) {
	return wire.EnrollPollAnswer{Status: wire.EnrollApproved, MachineID: id, CredentialGeneration: 1, SealedSignerKey: p.sealedSigner}, nil
}

func TestOnlyReaderOfLongCodeBecomesSigner(t *testing.T) { // R7, R37
	for name, c := range map[string]struct {
		old   bool
		seals func(shown join.Code) join.Code
		want  string
	}{
		"the approver has the long code": {seals: func(shown join.Code) join.Code { return shown }, want: "key"},
		"the plane guesses the secret":   {seals: func(join.Code) join.Code { return join.NewCode() }},
		"the plane is too old":           {old: true, seals: func(shown join.Code) join.Code { return shown }},
	} {
		synctest.Test(t, func(t *testing.T) {
			p := &sealingPlane{old: c.old}
			show := func(_ wire.EnrollAnswer, code join.Code) {
				if code.IsLong() == c.old || code.LookupPart != "ABCDEFGH" {
					t.Errorf("%s: the machine shows %s", name, code.RevealGrouped())
				}
				p.sealedSigner, _ = c.seals(code).SealApproverKey("key")
			}

			got, err := AwaitApproval(t.Context(), p, Request{
				InstallationID: secret.New(""),
				AudienceKey:    orderformat.AudienceKey{Audience: "a", EncryptionKey: "r"},
				ShowCode:       show,
				Noticef:        t.Logf,
			})
			if err != nil || got.ApproverKey != c.want {
				t.Errorf("%s: got the signer %q, %v; want %q", name, got.ApproverKey, err, c.want)
			}
		})
	}
}

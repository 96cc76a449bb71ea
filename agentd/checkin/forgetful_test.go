package checkin

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

// rotatingFake asks for a new credential and URL, and records whether the machine begins either rotation.
type rotatingFake struct {
	fake
	rotated, fetched atomic.Bool
}

func (p *rotatingFake) CheckIn(_ context.Context, c credential.Credential, _ wire.CheckInHeader, _ []byte) (*wire.CheckAnswer, error) {
	answer, err := ok(60)(0, c)
	answer.Requests.RotateRequestedAt = new(time.Unix(1, 0))
	answer.WantMaterialVersions = map[string]int64{wire.MaterialURL: 2}
	return answer, err
}

func (p *rotatingFake) RegisterNextSecret(context.Context, credential.Credential, wire.RotateRequest) error {
	p.rotated.Store(true)
	return errors.ErrUnsupported
}

func (p *rotatingFake) FetchMaterial(context.Context, credential.Credential, string, int64) (*wire.Material, int64, error) {
	p.fetched.Store(true)
	return nil, 0, errors.ErrUnsupported
}

func TestForgetfulDiskIgnoresRotations(t *testing.T) { // R21
	for _, forgets := range []bool{false, true} {
		store := credential.Open(credential.Dir(t.TempDir()))
		doc := &wire.Credential{Schema: wire.SchemaCredential, MachineID: wire.NewMachineID(), Generation: 7,
			Secret: secret.New("fm_").Reveal(), Plane: wire.PlaneEndpoint{URL: "https://p.example", RootsPEM: "system"}}
		if _, err := store.Install(doc, false); err != nil {
			t.Fatal(err)
		}

		synctest.Test(t, func(t *testing.T) {
			p := new(rotatingFake)
			l := &Loop{
				Credentials:        store,
				BuildBody:          func() wire.CheckBody { return wire.CheckBody{} },
				Log:                hclog.NewNullLogger(),
				Dial:               func(credential.PlaneConfig, *wire.CredentialGate) (PlaneClient, error) { return p, nil },
				DiskResetsOnReboot: func() bool { return forgets },
			}

			initSteady(l)
			go l.Run(t.Context())
			synctest.Wait()
			if p.rotated.Load() == forgets || p.fetched.Load() == forgets {
				t.Errorf("forgets %t: rotated the credential %t, the URL %t", forgets, p.rotated.Load(), p.fetched.Load())
			}
		})
	}
}

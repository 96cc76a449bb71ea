package agent

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/agentd/checkin"
	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/agentd/plane"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/protocol/wire/logtext"
	"fleet.example/fleet/core/secret"
)

func TestRequestIsAnsweredOnce(t *testing.T) { // R16
	synctest.Test(t, func(t *testing.T) {
		w, answered := newRequestHandler(), []int64{}
		go w.run(t.Context(), func(r planeRequest) {
			answered = append(answered, r.requestedAt.Unix())
			w.lastAnsweredStamp.Store(&r.requestedAt)
		})

		for _, at := range []int64{1, 1, 2} {
			w.setPending(new(time.Unix(at, 0)), 0)
			synctest.Wait()
		}

		if !slices.Equal(answered, []int64{1, 2}) {
			t.Errorf("answered %v", answered)
		}
	})
}

// logPlane accepts every request from its machine, and records the uploaded log.
type logPlane struct {
	machine string
	packed  []byte
}

func (p *logPlane) RoundTrip(r *http.Request) (_ *http.Response, err error) {
	if r.URL.Path == wire.PathLogUpload {
		p.packed, err = io.ReadAll(r.Body)
	}
	w := httptest.NewRecorder()
	json.NewEncoder(w).Encode(wire.CheckAnswer{MachineID: p.machine, CredentialGeneration: 7, PlaneTime: time.Now()})
	return w.Result(), err
}

func TestUploadedLogHasNoPaths(t *testing.T) { // R39
	synctest.Test(t, func(t *testing.T) {
		p := &logPlane{machine: wire.NewMachineID()}
		l := &checkin.Loop{Credentials: credential.Open(credential.Dir(t.TempDir())), Log: hclog.NewNullLogger()}
		doc := &wire.Credential{Schema: wire.SchemaCredential, MachineID: p.machine, Generation: 7,
			Secret: secret.New("fm_").Reveal(), Plane: wire.PlaneEndpoint{URL: "https://p.example", RootsPEM: "system"}}
		if _, err := l.Credentials.Install(doc, false); err != nil {
			t.Fatal(err)
		}

		l.BuildBody = func() wire.CheckBody { return wire.CheckBody{} }
		l.Dial = func(at credential.PlaneConfig, _ *wire.CredentialGate) (checkin.PlaneClient, error) {
			return plane.NewWithTransport(p, at, nil), nil
		}
		l.Init()
		go l.Run(t.Context())
		synctest.Wait()

		a := new(Agent)
		a.checkInLoop.Store(l)
		if err := a.uploadLog(t.Context(), time.Now(), []byte("open /home/dana: denied\n")); err != nil {
			t.Fatal(err)
		}

		if got, err := logtext.Decompress(p.packed); string(got) != "open [path]: denied\n" {
			t.Errorf("got %q, error %v", got, err)
		}
	})
}

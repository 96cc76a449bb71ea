package team

import (
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/join"
	"fleet.example/fleet/core/protocol/machinekey"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/teamdir"
)

func TestOnlyEntrysOwnKeyIsReadmitted(t *testing.T) { // R57
	const url = "https://plane.example"
	now := time.Date(2027, 1, 2, 3, 4, 5, 0, time.UTC)
	id := wire.NewMachineID()
	otherID := wire.NewMachineID()
	own, _ := machinekey.Derive(secret.New(""), "own")
	oneTime, _ := machinekey.Derive(secret.New(""), "one-time")

	request := wire.Readmission{MachineID: id, CredentialGeneration: 2, CredentialDigest: "credential",
		InstallationDigest: "installation", ExpiresAt: wire.Time{Time: now.Add(wire.ReadmissionLifetime)}}
	signed := func(key *machinekey.Key, url string, change func(*wire.Readmission)) wire.Readmission {
		req := request
		change(&req)
		req.Signature, _ = join.SignReadmission(key, url, req)
		return req
	}
	same := func(*wire.Readmission) {}
	otherCredential := func(r *wire.Readmission) { r.CredentialDigest = "other" }
	expired := func(r *wire.Readmission) { r.ExpiresAt.Time = now }

	only := func(req wire.Readmission) func(*Readmitter) {
		return func(r *Readmitter) { r.UnverifiedRequests = []wire.Readmission{req} }
	}
	also := func(req wire.Readmission) func(*Readmitter) {
		return func(r *Readmitter) { r.UnverifiedRequests = append([]wire.Readmission{req}, r.UnverifiedRequests...) }
	}

	for _, c := range []struct {
		name   string
		change func(*Readmitter)
		want   string // part of the error
	}{
		{"own key", func(*Readmitter) {}, ""},
		{"repeated request", also(signed(own, url, same)), ""},
		{"forged rival", also(signed(oneTime, url, otherCredential)), ""},
		{"expired rival", also(signed(own, url, func(r *wire.Readmission) { otherCredential(r); expired(r) })), ""},
		{"deleted namesake", func(r *Readmitter) {
			r.Entries = append(r.Entries, teamdir.Machine{ID: otherID, Name: "kiosk", Deleted: true})
		}, ""},

		{"no entry", func(r *Readmitter) { r.Entries = nil }, "has no machine"},
		{"namesake", func(r *Readmitter) { r.Entries = append(r.Entries, teamdir.Machine{ID: otherID, Name: "kiosk"}) }, "2 machines"},
		{"deleted", func(r *Readmitter) { r.Entries[0].Deleted = true }, "was deleted"},
		{"unsaved deletion", func(r *Readmitter) {
			r.UnsavedChanges = []localstate.TeamChange{{Kind: localstate.ChangeDeleted, SubjectMachineOrHost: id}}
		}, "unsaved"},
		{"replaced", func(r *Readmitter) { r.Entries[0].Labels[naming.ReplacedByLabel] = "spare" }, "was replaced"},
		{"half replaced", func(r *Readmitter) { r.Entries[0].Name = naming.ReplacedNamePrefix(id) + "kiosk" }, "was replaced"},
		{"only a join key", func(r *Readmitter) { r.Entries[0].SigningKey = ""; only(signed(oneTime, url, same))(r) }, "not recorded"},
		{"join key as key", func(r *Readmitter) { r.Entries[0].SigningKey = oneTime.Public(); only(signed(oneTime, url, same))(r) }, "not recorded"},

		{"no request", func(r *Readmitter) { r.UnverifiedRequests = nil }, "too old"},
		{"signed by the join key", only(signed(oneTime, url, same)), "another key"},
		{"another plane", only(signed(own, "https://other.example", same)), "another plane"},
		{"another machine", only(signed(own, url, func(r *wire.Readmission) { r.MachineID = otherID })), "has not asked"},
		{"expired", only(signed(own, url, expired)), "has not asked"},
		{"far future", only(signed(own, url, func(r *wire.Readmission) { r.ExpiresAt.Time = now.AddDate(0, 0, 1) })), "has not asked"},
		{"altered ID", func(r *Readmitter) { r.UnverifiedRequests[0].MachineID = otherID; r.Entries[0].ID = otherID }, "another key"},
		{"altered credential", func(r *Readmitter) { otherCredential(&r.UnverifiedRequests[0]) }, "another key"},
		{"altered installation", func(r *Readmitter) { r.UnverifiedRequests[0].InstallationDigest = "other" }, "another key"},
		{"altered generation", func(r *Readmitter) { r.UnverifiedRequests[0].CredentialGeneration++ }, "another key"},
		{"altered TLS key", func(r *Readmitter) { r.UnverifiedRequests[0].MTLSKeyDigest = "other" }, "another key"},
		{"altered expiry", func(r *Readmitter) { r.UnverifiedRequests[0].ExpiresAt.Time = now.Add(time.Minute) }, "another key"},
		{"two credentials", also(signed(own, url, otherCredential)), "two devices"},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := Readmitter{PlaneURL: url, Now: now, UnverifiedRequests: []wire.Readmission{signed(own, url, same)},
				Entries: []teamdir.Machine{{ID: id, Name: "kiosk", SigningKey: own.Public(), JoinSigningKey: oneTime.Public(), Labels: map[string]string{"site": "north"}}}}
			c.change(&r)

			word := "kiosk"
			if len(r.Entries) == 1 {
				word = r.Entries[0].Name
			}

			var got wire.AdmitRequest
			entry, err := r.FindReadmittable(word)
			if err == nil {
				got, err = r.BuildAdmitRequest(entry)
			}

			switch {
			case c.want != "" && (err == nil || !strings.Contains(fault.Of(err).Msg, c.want)):
				t.Errorf("got %v, want an error with %q", err, c.want)
			case c.want != "":
			case err != nil || *got.AgainAs != request.FormerIdentity || got.CredentialDigest != "credential" || got.Labels["site"] != "north":
				t.Errorf("got %+v and %v, want the machine's own request", got, err)
			}
		})
	}
}

func TestForgottenMachines(t *testing.T) { // R57
	const url = "https://plane.example"
	now := time.Date(2027, 1, 2, 3, 4, 5, 0, time.UTC)
	id := wire.NewMachineID()
	own, _ := machinekey.Derive(secret.New(""), "own")
	request := wire.Readmission{MachineID: id, CredentialGeneration: 3, ExpiresAt: wire.Time{Time: now.Add(time.Minute)}}
	request.Signature, _ = join.SignReadmission(own, url, request)

	recorded := teamdir.Machine{ID: id, SigningKey: own.Public()}
	admission := &wire.Machine{Admission: new(wire.MachineAdmission)}
	joined := func(presence string, generation int64) *wire.Machine {
		return &wire.Machine{Presence: presence, Credential: wire.MachineCredential{Generation: generation}}
	}

	for _, c := range []struct {
		name  string
		entry teamdir.Machine
		row   *wire.Machine
		want  bool
	}{
		{"not at the plane", recorded, nil, true},
		{"not at the plane, and without a key", teamdir.Machine{ID: id}, nil, true},
		{"deleted", teamdir.Machine{ID: id, SigningKey: own.Public(), Deleted: true}, nil, false},
		{"replaced", teamdir.Machine{ID: id, SigningKey: own.Public(), Labels: map[string]string{naming.ReplacedByLabel: "spare"}}, nil, false},
		{"used its admission after the backup", recorded, admission, true},
		{"has not used its admission", teamdir.Machine{ID: id}, admission, false},
		{"rotated twice", recorded, joined(wire.Absent, 1), true},
		{"absent", recorded, joined(wire.Absent, 3), false},
		{"present while a copy asks", recorded, joined(wire.Present, 1), false},
	} {
		t.Run(c.name, func(t *testing.T) {
			rows := map[string]wire.Machine{}
			if c.row != nil {
				rows[id] = *c.row
			}
			r := Readmitter{PlaneURL: url, Entries: []teamdir.Machine{c.entry}, UnverifiedRequests: []wire.Readmission{request}, Now: now}
			if got := len(r.ForgottenMachines(rows)) == 1; got != c.want {
				t.Errorf("forgotten: got %v, want %v", got, c.want)
			}
		})
	}
}

package inprocess

import (
	"encoding/json"
	"net/http"
	"strings"

	"fleet.example/fleet/core/cli/clitest"
	"fleet.example/fleet/core/protocol/wire"
)

// persons serves the requests about persons.
func (p *Plane) persons(mux *http.ServeMux) {
	mux.HandleFunc("GET "+wire.PathPersons, func(w http.ResponseWriter, _ *http.Request) {
		clitest.AnswerJSON(w, wire.Persons{Schema: wire.SchemaPersons, Persons: clitest.Persons(),
			Invitations: []wire.Invitation{{Name: "eve", Role: wire.RoleMember, By: "person:dana", ExpiresAt: *clitest.At("2026-01-03T00:00:00Z")}}})
	})

	mux.HandleFunc("GET "+wire.PathPersons+"/{name}", func(w http.ResponseWriter, r *http.Request) {
		v := clitest.Persons()[1]
		v.Schema, v.Machines = wire.SchemaPerson, new(2)
		clitest.AnswerJSON(w, v)
	})

	mux.HandleFunc("POST "+wire.PathPersons+"/{name}/lock", func(w http.ResponseWriter, r *http.Request) {
		p.did("lock %s", r.PathValue("name"))
		clitest.AnswerJSON(w, wire.PersonChanged{
			Schema:             wire.SchemaPersonChanged,
			Name:               r.PathValue("name"),
			Change:             wire.PersonLocked,
			CancelledOrders:    3,
			StillSignerOn:      []wire.SignerOn{{Machine: clitest.IDNew, MachineName: "web-1", KeyFingerprint: "SHA256:" + strings.Repeat("A", 43)}},
			EndedSessions:      2,
			RevokedTokens:      []string{"ci"},
			RevokedInvitations: 1,
			StillOwnedMachines: 2,
		})
	})

	mux.HandleFunc("POST "+wire.PathWebLinks, func(w http.ResponseWriter, _ *http.Request) {
		clitest.AnswerJSON(w, wire.WebLink{
			Schema:    wire.SchemaWebLink,
			SignInURL: "https://plane" + wire.PathSignInPage + "?link=fl_link",
			ExpiresAt: *clitest.At("2026-01-02T03:06:05Z"),
		})
	})

	mux.HandleFunc("POST "+wire.PathMachines+"/{id}/transfer", func(w http.ResponseWriter, r *http.Request) {
		var req wire.TransferRequest
		json.NewDecoder(r.Body).Decode(&req)
		if i := p.find(w, r.PathValue("id")); i >= 0 {
			p.Machines[i].Owner = req.ToOwner
			clitest.AnswerJSON(w, p.Machines[i])
		}
	})
}

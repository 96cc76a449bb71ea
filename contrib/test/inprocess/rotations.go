package inprocess

import (
	"encoding/json"
	"net/http"
	"slices"

	"fleet.example/fleet/core/cli/clitest"
	"fleet.example/fleet/core/protocol/wire"
)

// SampleRotation returns a rotation with two stragglers: a machine, and an unidentified caller of the enroll
// endpoint.
func SampleRotation() wire.MaterialRotation {
	return wire.MaterialRotation{
		Schema:          wire.SchemaMaterialRotation,
		Kind:            wire.MaterialGate,
		State:           wire.RotationRunning,
		Step:            wire.StepRoll,
		Version:         4,
		FromVersion:     4,
		ToVersion:       5,
		TargetVersion:   5,
		RetiringVersion: 4,
		StartedBy:       "person:dana",
		StartedAt:       clitest.At("2026-01-02T03:00:00Z"),
		StepStartedAt:   clitest.At("2026-01-02T03:00:01Z"),
		WaitingFor:      "machines to present the new version",
		MachineCounts:   wire.RotationMachines{All: 3, Moved: 2},
		OldVersionUses:  wire.RotationUses{Count: 3, LastUsedAt: clitest.At("2026-01-02T03:00:05Z"), FlatForS: 2, NeededFlatS: 70},
		LeaveBehind:     []string{},
		MissedDrill:     []wire.RotationStraggler{},
		Stragglers: []wire.RotationStraggler{
			{
				Machine:        clitest.IDWeb,
				Name:           "web-1\x1b[31m",
				Presence:       wire.Absent,
				LastCheckIn:    clitest.At("2026-01-01T03:00:05Z"),
				Version:        4,
				OldVersionUses: 2,
				LastUsed:       clitest.At("2026-01-01T03:00:05Z"),
			},
			{Endpoint: wire.PathEnroll, OldVersionUses: 1, LastUsed: clitest.At("2026-01-02T03:00:05Z")}},
		Replicas: []wire.RotationReplica{{ID: "planed", AcceptedVersions: []int64{4, 5}, ReportedAt: *clitest.At("2026-01-02T03:00:05Z")}},
	}
}

// rotations serves a rotation of the gate token and one of the URL. Each ends when --leave names both stragglers, or
// with --abort.
func (p *Plane) rotations(mux *http.ServeMux) {
	mux.HandleFunc("GET "+wire.PathJoinTokens, func(w http.ResponseWriter, _ *http.Request) { clitest.AnswerJSON(w, wire.JoinTokens{}) })
	for _, kind := range []string{wire.MaterialGate, wire.MaterialURL} {
		p.rotation(mux, kind)
	}
}

func (p *Plane) rotation(mux *http.ServeMux, kind string) {
	r := SampleRotation()
	r.Kind = kind
	end := func(state string, version int64) {
		r.State, r.Step, r.Version, r.EndedAt, r.RefusalProvedAt = state, "", version, clitest.At("2026-01-02T03:05:00Z"), clitest.At("2026-01-02T03:04:59Z")
		r.WaitingFor, r.Stragglers = "", []wire.RotationStraggler{}
		r.RollingBack = state != wire.RotationDone
	}

	mux.HandleFunc("GET "+wire.PathRotations+"/"+kind, func(w http.ResponseWriter, _ *http.Request) {
		if p.Rotates != nil {
			r = p.Rotates("")
		}
		clitest.AnswerJSON(w, r)
	})

	mux.HandleFunc("POST "+wire.PathRotations+"/"+kind, func(w http.ResponseWriter, req *http.Request) {
		var q wire.RotationRequest
		json.NewDecoder(req.Body).Decode(&q)
		p.did("rotation %s %v %v", q.Action, q.Drill, q.LeaveBehind)
		if p.Rotates != nil {
			clitest.AnswerJSON(w, p.Rotates(q.Action))
			return
		}

		r.LeaveBehind = append(r.LeaveBehind, q.LeaveBehind...)
		switch {
		case q.Action == wire.RotationAbort:
			end(wire.RotationAborted, 4)
		case q.Drill:
			missed := r.Stragglers
			end(wire.RotationDrilled, 4)
			r.Drill, r.MissedDrill = true, missed
		case slices.Contains(r.LeaveBehind, clitest.IDWeb) && slices.Contains(r.LeaveBehind, wire.PathEnroll):
			end(wire.RotationDone, 5)
		}

		clitest.AnswerJSON(w, r)
	})
}

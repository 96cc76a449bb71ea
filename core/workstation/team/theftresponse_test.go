package team

import (
	"reflect"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/install/planehost"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/workstation/teamdir"
)

var removalTime = time.Date(2026, 1, 31, 8, 0, 0, 0, time.UTC)

// teamOfDana returns a team in which dana has these keys, and has lost those.
func teamOfDana(current, former string) *teamdir.View {
	v := &teamdir.View{People: []teamdir.Person{{Name: "dana"}}}
	for key := range strings.FieldsSeq(current) {
		v.People[0].Keys = append(v.People[0].Keys, teamdir.Key{Fingerprint: key})
	}
	for key := range strings.FieldsSeq(former) {
		v.MemberList.FormerKeys = append(v.MemberList.FormerKeys, teamlist.FormerKey{MemberName: "dana", Fingerprint: key, RemovedAt: removalTime})
	}
	return v
}

func TestRunContinuesOnlyItsOwnTheft(t *testing.T) { // R63
	keyA := &Theft{Member: "dana", Keys: []string{"A"}}
	waiting := &Incident{ID: "1", Theft: keyA}
	finished := &Incident{ID: "1", Theft: keyA, IsFinished: true, FinishedAt: removalTime.Add(time.Hour)}
	released := &Incident{ID: "1", Theft: keyA, IsFinished: true}
	replacing := &Incident{ID: "1", Theft: keyA, Old: new(planehost.ServerKeys)}
	eves := &Incident{ID: "2", IsFinished: true, Theft: &Theft{Member: "eve", Keys: []string{"E"}}}
	only := func(r *Incident) []*Incident { return []*Incident{r} }

	for _, row := range []struct {
		name, key, current, former string
		facts                      TheftFacts
		since                      time.Duration // after removalTime
		want                       TheftResponse
	}{
		{name: "the first run", current: "A"},
		{name: "another member's theft", current: "A", facts: TheftFacts{Local: only(eves)}},
		{name: "a replacement without a theft", current: "A", facts: TheftFacts{Local: only(&Incident{ID: "3"})}},
		{name: "a repeat", former: "A", facts: TheftFacts{Local: only(finished)}, want: TheftResponse{Kind: ContinueTheft, Incident: finished}},
		{name: "added again while the run waits", current: "B", former: "A", facts: TheftFacts{Local: only(waiting)},
			want: TheftResponse{Kind: ContinueTheft, Incident: waiting}},
		{name: "the new key is named while the run waits", key: "B", current: "B", former: "A", facts: TheftFacts{Local: only(waiting)}},
		{name: "a theft after the run's end", current: "B", former: "A", since: 2 * time.Hour, facts: TheftFacts{Local: only(finished)}},
		{name: "a time before the run's end", current: "B", former: "A", since: time.Minute, facts: TheftFacts{Local: only(finished)},
			want: TheftResponse{Kind: AskWhichTheft, Incident: finished, FormerKey: "A", OtherKeys: []string{"B"}}},
		{name: "a time before an older fleet's run", current: "B", former: "A", since: -time.Minute, facts: TheftFacts{OnServer: only(released)},
			want: TheftResponse{Kind: AskWhichTheft, Incident: released, FormerKey: "A", OtherKeys: []string{"B"}}},
		{name: "a theft after an older fleet's run", current: "B", former: "A", since: time.Minute, facts: TheftFacts{OnServer: only(released)}},
		{name: "a time before a colleague's run", current: "B", former: "A",
			want: TheftResponse{Kind: AskWhichTheft, FormerKey: "A", OtherKeys: []string{"B"}}},
		{name: "a theft after a colleague's run", current: "B", former: "A", since: time.Second},
		{name: "the old key is named after a colleague's run", key: "A", current: "B", former: "A"},
		{name: "no new key after a colleague's run", former: "A"},
		{name: "the new key is named after the run", key: "B", current: "B", former: "A", facts: TheftFacts{Local: only(finished)}},
		{name: "the new key is already removed", former: "A B", facts: TheftFacts{Local: only(finished)}},
		{name: "the old key is named again", key: "A", current: "B", former: "A", facts: TheftFacts{Local: only(finished)},
			want: TheftResponse{Kind: ContinueTheft, Incident: finished}},
		{name: "a later theft has finished", former: "A", facts: TheftFacts{Local: []*Incident{eves, replacing}, HasServer: true, OnServer: []*Incident{eves, replacing}},
			want: TheftResponse{Kind: ContinueTheft, Incident: replacing}},
		{name: "the server is added", former: "A", facts: TheftFacts{Local: only(finished), HasServer: true},
			want: TheftResponse{Kind: PlanServer, Incident: finished}},
		{name: "the server is left out", former: "A", facts: TheftFacts{Local: only(replacing)}, want: TheftResponse{Kind: NeedServer, Incident: replacing}},
		{name: "a colleague has begun", former: "A", facts: TheftFacts{OnServer: only(replacing), HasServer: true, CanReplaceKeys: true},
			want: TheftResponse{Kind: ContinueTheft, Incident: replacing}},
		{name: "the server's service is back", former: "A", facts: TheftFacts{OnServer: only(finished), HasServer: true, CanReplaceKeys: true},
			want: TheftResponse{Kind: PlanServer, Incident: finished}},
		{name: "the server has replicas", former: "A", facts: TheftFacts{OnServer: only(finished), HasServer: true},
			want: TheftResponse{Kind: ContinueTheft, Incident: finished}},
	} {
		t.Run(row.name, func(t *testing.T) {
			f := row.facts
			f.Team = teamOfDana(row.current, row.former)
			f.Removal.MemberName = "dana"
			f.Removal.Fingerprint = row.key
			f.Removal.StolenAt = removalTime.Add(row.since)
			if got := ChooseResponse(f); !reflect.DeepEqual(got, row.want) {
				t.Errorf("got %+v, want %+v", got, row.want)
			}
		})
	}
}

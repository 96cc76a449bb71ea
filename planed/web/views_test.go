package web

import (
	"encoding/json"
	"fmt"
	"html"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/enroll"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/order"
	"fleet.example/fleet/planed/rotation"
	"fleet.example/fleet/planed/store"
)

// admit adds a machine whose secret is its name, and returns its ID.
func (s *site) admit(name, env string) string {
	s.t.Helper()
	labels := map[string]string{"role": strings.TrimRight(name, "-0123456789")}
	if env != "" {
		labels["env"] = env
	}
	m, err := s.store.Admit(s.t.Context(), machine.Admission{By: s.by["dana"], Installation: secret.New("").Digest(), CredentialDigest: secret.FromString(name).Digest(),
		Name: name, Labels: labels}, s.clock.Now())
	must(s.t, err)
	return m.Row.ID
}

// running adds a machine that has just checked in.
func (s *site) running(name, env string, blockers ...wire.Blocker) string {
	s.t.Helper()
	id := s.admit(name, env)
	body := &wire.CheckBody{
		Readiness: &wire.CheckReadiness{Blockers: blockers},
		Capacity:  &wire.Capacity{CPUs: 4, Load: 0.5, MemoryBytes: 6 << 30, DiskBytes: 200 << 20},
	}

	must(s.t, json.Unmarshal([]byte(`{"level":2,"version":"1.0.0","os":"linux","arch":"amd64","facts":{"app":"<script>"},"lifecycle":{"state":"running"}}`), body))
	_, err := s.store.CheckIn(s.t.Context(), store.CheckIn{Machine: id, DecodeBody: func() (*wire.CheckBody, error) { return body, nil },
		Presented:  machine.Bearer(secret.FromString(name).Digest()),
		Header:     wire.CheckInHeader{AgentRunID: "i", Seq: 1},
		BodyDigest: [16]byte{1},
		At:         s.clock.Now()})

	must(s.t, err)
	return id
}

// stop lets a running machine report that a user has stopped it.
func (s *site) stop(name string) {
	s.t.Helper()
	s.stopFor(name, wire.ReasonPerson)
}

func (s *site) stopFor(name, reason string) {
	s.t.Helper()
	rows, err := s.pages.machinesNamed(s.t.Context(), name)
	must(s.t, err)
	body := &wire.CheckBody{Readiness: &wire.CheckReadiness{}}
	must(s.t, json.Unmarshal([]byte(`{"lifecycle":{"state":"stopping","reason":"`+reason+`"}}`), body))
	_, err = s.store.CheckIn(s.t.Context(), store.CheckIn{Machine: rows[0].ID, DecodeBody: func() (*wire.CheckBody, error) { return body, nil },
		Presented:  machine.Bearer(secret.FromString(name).Digest()),
		Header:     wire.CheckInHeader{AgentRunID: "i", Seq: 2},
		BodyDigest: [16]byte{2},
		At:         s.clock.Now()})
	must(s.t, err)
}

func TestStoppedMachineIsNotGreen(t *testing.T) {
	s := newSite(t)
	id := s.running("box", "")
	s.stop("box")
	b := s.signedIn("dana")
	for _, path := range []string{"/", "/machines", "/machines/" + id} {
		if body := b.do("GET", path, nil).body; strings.Contains(body, `"is-ready"`) || strings.Contains(body, `"is-present"`) {
			t.Errorf("%s: %s", path, body)
		}
	}
}

// smallFleet adds a silent machine, a blocked one, one with a failed order, and some without problems.
func (s *site) smallFleet() {
	s.t.Helper()
	s.running("kiosk-2", "shop")
	s.clock.Advance(25 * time.Minute)

	s.running("db-1", "prod", wire.Blocker{
		Code:     "disk_floor",
		Severity: wire.SeverityBlock,
		Detail:   "200 MiB are free; work needs 256 MiB",
		Remedy:   "delete files on the machine",
	})

	for name, env := range map[string]string{"web-1": "prod", "web-2": "prod", "kiosk-1": "shop", "kiosk-3": "shop"} {
		s.running(name, env)
	}

	ctx, now := s.t.Context(), s.clock.Now()
	laptop := store.MachineRequest{Machine: s.running("laptop", ""), Presented: machine.Bearer(secret.FromString("laptop").Digest()), At: now}
	for id, exit := range map[string]int{"cleanup": 0, "backup": 3} {
		_, _, err := s.store.SubmitOrder(ctx, &wire.OrderSubmission{
			MachineID:   laptop.Machine,
			ID:          id,
			ExpiresAt:   wire.Time{Time: now.Add(time.Hour)},
			SealedOrder: []byte("text"),
		}, s.by["dana"], now)
		must(s.t, err)
		_, err = s.store.ClaimOrder(ctx, laptop, order.Claim{MachineIdle: true})
		must(s.t, err)
		_, err = s.store.ApplyOrderReport(ctx, laptop, id, &wire.OrderReport{State: wire.OrderDone, ExitCode: &exit})
		must(s.t, err)
	}
}

var tags = regexp.MustCompile(`<[^>]*>`)

// shows checks the status, and that the text of the page contains the phrases.
func (a answer) shows(t *testing.T, status int, phrases ...string) {
	t.Helper()
	text := strings.Join(strings.Fields(tags.ReplaceAllString(a.body, " ")), " ")
	for _, want := range phrases {
		if a.StatusCode != status || !strings.Contains(text, want) {
			t.Errorf("%s: want status %d and %q, got %d: %s", a.Request.URL, status, want, a.StatusCode, text)
		}
	}
}

func TestOverviewBeginsWithProblems(t *testing.T) {
	s := newSite(t)
	b := s.browser()
	b.signIn("dana")
	b.do("GET", "/", nil).shows(t, 200, "There are no machines yet")
	s.smallFleet()
	b.do("GET", "/", nil).shows(t, 200, "5 of 7 machines accept work",
		"Needs attention Silent 1 kiosk-2 last check-in 25m ago Blocked 1 db-1 disk_floor Failed orders 1 backup on laptop exit code 3",
		"env=prod 3 db-1 disk_floor web-1 ready web-2 ready env=shop 3", "Others 1 laptop ready")
	b.do("GET", "/?by=role", nil).shows(t, 200, "role=web 2 web-1 ready web-2 ready")

	_, err := s.store.UpdateRotation(t.Context(), wire.MaterialGate, secret.Digest{}, func(st *rotation.State) ([]audit.Event, error) {
		if _, err := st.AdoptLocalValues(rotation.VersionDigest{Version: 1, Digest: secret.Digest{1}}, nil, s.clock.Now()); err != nil {
			return nil, err
		}
		return st.Start(rotation.StartRequest{By: "person:dana"}, s.clock.Now())
	})

	must(t, err)
	b.do("GET", "/", nil).shows(t, 200, "Not yet rotated", "fleet rotate gate --status")
}

func TestViewsNeedSessionAndEscapeReports(t *testing.T) {
	s := newSite(t)
	id := s.running("hidden", "prod", wire.Blocker{Code: "x", Detail: "<script>", Remedy: "<script>"})
	unauthenticated, dana := s.browser(), s.browser()
	dana.signIn("dana")

	for path, content := range map[string]string{"/": "hidden", "/machines": "hidden", "/machines/" + id: "The machine suggests: &lt;script&gt;",
		"/audit": "machine.admit hidden person:dana", "/persons": "mo owner"} {
		if a := unauthenticated.do("GET", path, nil); a.body != unauthenticated.do("GET", "/approve", nil).body {
			t.Errorf("%s shows a stranger more than how to sign in: %s", path, a.body)
		}
		dana.do("GET", path, nil).shows(t, 200, content)
	}

	for _, path := range []string{"/?by=@owner", "/machines?state=x", "/machines?after=x", "/audit?before=-1", "/orders?before=x"} {
		dana.do("GET", path, nil).shows(t, 400, "does not contain a valid")
	}

	dana.do("GET", "/machines?labels=a%3Db%3Dc", nil).shows(t, 400, "env=prod")
	dana.do("GET", "/machines/x", nil).shows(t, 404, "No machine has this ID")
	_, err := s.store.EditMachine(t.Context(), id, store.MachineChange{By: s.by["mo"], At: s.clock.Now(), Delete: true})
	must(t, err)
	dana.do("GET", "/machines/"+id, nil).shows(t, http.StatusGone, "deleted by person:mo")
}

func TestPagesOfListsHaveEachRowOnce(t *testing.T) {
	s := newSite(t)
	const n = pageRows + 5
	for i := range n {
		s.admit(fmt.Sprint("node-", i), fmt.Sprint("e", i))
	}

	s.admit("other", "")
	b := s.browser()
	b.signIn("dana")
	b.do("GET", "/machines?labels=!env", nil).shows(t, 200, "other never") // it comes after more than a page of others

	next := regexp.MustCompile(`rel="next" href="([^"]*)"`)
	for path, query := range map[string]string{"/machines": "?labels=role%3Dnode", "/machines?name=*de-*": "", "/audit": ""} {
		first := b.do("GET", path+query, nil).body
		second := b.do("GET", strings.Split(path, "?")[0]+html.UnescapeString(next.FindStringSubmatch(first)[1]), nil).body
		for i := range n {
			if c := strings.Count(first+second, fmt.Sprintf(">node-%d<", i)); c != 1 {
				t.Errorf("%s lists node-%d %d times", path, i, c)
			}
		}
		if next.MatchString(second) || strings.Contains(second, ">other<") {
			t.Errorf("the second page of %s is not the last, or has lost its filter", path)
		}
	}

	b.do("GET", "/", nil).shows(t, 200, fmt.Sprint("Others ", n+1-maxGroups), fmt.Sprint("Show all ", n+1))
}

func TestApprovalChecksNameAndLabels(t *testing.T) {
	s := newSite(t)
	s.admit("web", "")
	b := s.browser()
	token, code := b.signIn("dana"), s.waiting(box)
	approve := func(name, labels string) answer {
		return b.do("POST", "/approve/decide", url.Values{"token": {token}, "code": {code}, "decision": {"approve"}, "name": {name}, "labels": {labels}})
	}
	approve("a b", "").shows(t, 400, "not approved yet: name")
	approve("192.0.2.1", "").shows(t, 400, "network address")
	approve("web", "prod").shows(t, 400, "KEY=VALUE")
	approve("web", "env=prod, site=a").shows(t, 400, "not approved yet", "is already named web")
	approve("web-2", "env=prod, site=a").shows(t, 200, "fleet host audience web-2 ADDRESS", "fleet team sync web-2", "fleet label web-2 env=prod site=a")
	b.do("GET", "/machines?labels=site%3Da", nil).shows(t, 200, "web-2 never", "env=prod site=a")
}

func TestFiltersAcceptWhatLsDoes(t *testing.T) {
	s := newSite(t)
	id := s.admit("db", "")
	for name, env := range map[string]string{"till-1": "shop", "till-2": "", "till-10": "prod", "old-till": "prod", "Bar-1": "shop"} {
		s.admit(name, env)
	}

	b := s.signedIn("dana")
	listed := regexp.MustCompile(`href="/machines/m_\w+">([^<]*)`)
	for _, c := range []struct{ name, labels, want string }{
		{"till", "", "till-1 till-10 till-2"},
		{"till*", "env", "till-1 till-10"},
		{"*till", "", "old-till"},
		{"till-?", "", "till-1 till-2"},
		{"till-[1-2], db", "", "db till-1 till-2"},
		{"old " + id[:12], "", "db old-till"},
		{id, "", "db"},
		{"TILL-1", "", "till-1 till-10"},
		{"bar", "", "Bar-1"},
		{"bar-1,DB", "", "Bar-1 db"},
		{"", "env=prod role=till", "till-10"},
		{"", "env=shop  role=Bar env", "Bar-1"},
		{"", "!env", "db till-2"},
		{"", "env in (shop, prod), role=till", "till-1 till-10"},
	} {
		var got []string
		for _, m := range listed.FindAllStringSubmatch(b.do("GET", "/machines?"+url.Values{"name": {c.name}, "labels": {c.labels}}.Encode(), nil).body, -1) {
			got = append(got, m[1])
		}
		if slices.Sort(got); strings.Join(got, " ") != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}

	b.do("GET", "/machines?name=till%5B", nil).shows(t, 400, "name filter")
}

func TestShutdownFilterOmitsMachinesThatAUserStopped(t *testing.T) {
	s := newSite(t)
	for name, reason := range map[string]string{"parked": wire.ReasonPerson, "lost": wire.ReasonReboot} {
		s.running(name, "")
		s.stopFor(name, reason)
	}
	s.clock.Advance(25 * time.Minute)

	page := s.signedIn("dana").do("GET", "/machines?state="+wire.ConcernDown, nil)
	if !strings.Contains(page.body, ">lost<") || strings.Contains(page.body, ">parked<") {
		t.Errorf("want only the machine that rebooted, got %s", page.body)
	}
}

// approvedOnWeb adds a machine whose secret is its name, and returns its ID.
func (s *site) approvedOnWeb(name string) string {
	s.t.Helper()
	code := enroll.NewCode()
	digest, _, _ := enroll.DigestCode(code)
	must(s.t, s.store.AddEnrollmentRequest(s.t.Context(), digest, enroll.Request{InstallationDigest: secret.New("").Digest(),
		CredentialDigest: secret.FromString(name).Digest(), PollSecretDigest: secret.New("fp_").Digest(), Report: box,
		RequestedAt: s.clock.Now(), ExpiresAt: s.clock.Now().Add(enroll.RequestLifetime)}))

	b := s.browser()
	form := url.Values{"token": {b.signIn("dana")}, "code": {code}, "decision": {"approve"}, "name": {name}, "labels": {"env=shop"}}
	b.do("POST", pathDecide, form).shows(s.t, http.StatusOK, "Admitted")
	rows, err := s.pages.machinesNamed(s.t.Context(), name)
	must(s.t, err)
	return rows[0].ID
}

// reportMemberList sends a check-in of a machine that has the member list with this number.
func (s *site) reportMemberList(id, name string, number int64) {
	s.t.Helper()
	body := &wire.CheckBody{Readiness: &wire.CheckReadiness{}, SignerKinds: &wire.SignerKinds{TeamReport: &wire.TeamReport{ListNumber: number}}}
	_, err := s.store.CheckIn(s.t.Context(), store.CheckIn{Machine: id, DecodeBody: func() (*wire.CheckBody, error) { return body, nil },
		Presented:  machine.Bearer(secret.FromString(name).Digest()),
		Header:     wire.CheckInHeader{AgentRunID: "i", Seq: uint64(number)},
		BodyDigest: [16]byte{byte(number)},
		At:         s.clock.Now()})
	must(s.t, err)
}

func TestApprovedMachineShowsItsStepsUntilItIsFinished(t *testing.T) {
	for name, finish := range map[string]func(s *site, id string){
		"member list": func(s *site, id string) { s.reportMemberList(id, "till", 2) },
		"order": func(s *site, id string) {
			s.submitAs("dana", id)
			from := store.MachineRequest{Machine: id, Presented: machine.Bearer(secret.FromString("till").Digest()), At: s.clock.Now()}
			_, err := s.store.ClaimOrder(s.t.Context(), from, order.Claim{MachineIdle: true})
			must(s.t, err)
			_, err = s.store.ApplyOrderReport(s.t.Context(), from, "of-dana",
				&wire.OrderReport{State: wire.OrderDone, ExitCode: new(0), Facts: map[string]string{"app": "1"}})
			must(s.t, err)
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t)
			id := s.approvedOnWeb("till")
			s.reportMemberList(id, "till", 1) // from its bundle
			b := s.signedIn("dana")
			b.do("GET", "/machines/"+id, nil).shows(t, 200, "fleet host audience till ADDRESS", "fleet team sync till", "fleet label till env=shop",
				"Readiness unfinished")
			b.do("GET", "/machines", nil).shows(t, 200, "till present running unfinished")
			b.do("GET", "/", nil).shows(t, 200, "till unfinished")

			finish(s, id)
			if page := b.do("GET", "/machines/"+id, nil).body; strings.Contains(page, "audience") || !strings.Contains(page, `"is-ready"`) {
				t.Errorf("the machine still looks unfinished: %s", page)
			}
		})
	}
}

func TestFailedOrderNeedsAttentionUntilItIsDismissed(t *testing.T) {
	const day = 24 * time.Hour
	s := newSite(t)
	now := s.clock.Now()

	id := s.admit("laptop", "")
	for name, expires := range map[string]time.Duration{"old": -21 * day, "recent": -time.Hour, "waiting": day} {
		_, _, err := s.store.SubmitOrder(t.Context(), &wire.OrderSubmission{
			MachineID:   id,
			ID:          name,
			ExpiresAt:   wire.Time{Time: now.Add(expires)},
			SealedOrder: []byte("text"),
		},
			s.by["dana"], now.Add(-25*day))
		must(t, err)
	}

	b := s.browser()
	b.signIn("dana")
	b.do("GET", "/", nil).shows(t, 200, "Failed orders 2", "old on laptop expired "+now.Add(-21*day).UTC().Format(time.DateTime)+" UTC, batch dana:old")
	_, err := s.store.DismissFailedOrders(t.Context(), wire.Dismissal{Submitter: "dana", BatchID: "old"}, s.by["dana"], now)
	must(t, err)
	b.do("GET", "/", nil).shows(t, 200, "Failed orders 1 recent on laptop expired")
}

func TestMachinePageShowsFactsAsUnverified(t *testing.T) { // R44
	s := newSite(t)
	b := s.browser()
	b.signIn("dana")
	b.do("GET", "/machines/"+s.running("box", "prod"), nil).shows(t, 200, "They have not been verified. app &lt;script&gt;")
}

func TestOverviewNamesFailedVersionsAndHealthChecks(t *testing.T) {
	s := newSite(t)
	s.running("web-1", "prod", wire.Blocker{Code: wire.CodeVersionFailed, Severity: wire.SeverityWarn})
	s.running("web-2", "prod", wire.Blocker{Code: wire.CodeHealthFailing, Severity: wire.SeverityWarn})
	b := s.signedIn("dana")
	b.do("GET", "/", nil).shows(t, 200, "Needs attention Failed versions 1 web-1 version_failed", "Failing health checks 1 web-2")
	b.do("GET", "/machines?state=health_failing", nil).shows(t, 200, "web-2")
}

package api

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/enroll"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/rightschange"
)

// waiting is a machine that waits for approval.
type waiting struct {
	code               string
	installation, poll secret.Text
}

func (w *world) enroll(installation secret.Text, report string) waiting {
	w.t.Helper()
	m := waiting{installation: installation, poll: secret.New("fp_")}
	body := fmt.Sprintf(`{"installation_digest":%q,"credential_digest":%q,"poll_digest":%q,"report":%s,"later":1}`,
		installation.Digest().Hex(), secret.New("fm_").Digest().Hex(), m.poll.Digest().Hex(), report)
	rec := w.do("POST", wire.PathEnroll, "", body)
	if rec.Code != http.StatusOK {
		w.t.Fatalf("POST PathEnroll: got status %v, body %v; want status 200", rec.Code, rec.Body)
	}

	var a wire.EnrollAnswer
	must(w.t, json.Unmarshal(rec.Body.Bytes(), &a))
	if strings.Contains(a.ApprovalURL, strings.ReplaceAll(a.Code, "-", "")[:4]) {
		w.t.Fatal("the URL contains the code", a.ApprovalURL) // R7
	}

	m.code = a.Code
	return m
}

func (w *world) codeRequest(path, bearer, code string) *httptest.ResponseRecorder {
	return w.do("POST", path, bearer, fmt.Sprintf(`{"code":%q}`, code))
}

const aReport = `{"host":"box","account":"ops","os":"linux","arch":"amd64","version":"1","scope":"user"}`

// deadCodes returns one request for each reason why a code can be invalid.
func (w *world) deadCodes() map[string]waiting {
	w.t.Helper()
	out := map[string]waiting{}
	expired := w.enroll(secret.New(""), aReport)
	w.clock.Advance(enroll.RequestLifetime)

	used, refused, replaced := w.enroll(secret.New(""), aReport), w.enroll(secret.New(""), aReport), w.enroll(secret.New(""), aReport)
	if rec := w.codeRequest(wire.PathEnrollmentApprove, w.creds["owner"], used.code); rec.Code != http.StatusOK {
		w.t.Fatalf("request to PathEnrollmentApprove: got status %v, body %v; want status 200", rec.Code, rec.Body)
	}

	if rec := w.do("POST", wire.PathEnrollPoll, used.poll.Reveal(), ""); rec.Code != http.StatusOK || !strings.Contains(rec.Body.String(), `"approved"`) {
		w.t.Fatalf(`POST PathEnrollPoll: got status %v, body %v; want status 200 and body containing '"approved"'`, rec.Code, rec.Body)
	}
	if rec := w.codeRequest(wire.PathEnrollmentDeny, w.creds["owner"], refused.code); rec.Code != http.StatusOK {
		w.t.Fatalf("request to PathEnrollmentDeny: got status %v, body %v; want status 200", rec.Code, rec.Body)
	}

	w.enroll(replaced.installation, aReport)
	out["expired"], out["used"], out["refused"], out["replaced"] = expired, used, refused, replaced
	out["unknown"] = waiting{code: wire.FormatEnrollCode(enroll.NewCode()), poll: secret.New("fp_")}
	return out
}

// The test compares the complete answers.
func TestAllInvalidCodesGetSameAnswer(t *testing.T) { // R7
	w := newWorld(t, machine.Policy{ConfiguredInterval: 30 * time.Second})
	dead := w.deadCodes()
	dead["no code at all"] = waiting{code: "hello", poll: secret.FromString("hello")}

	seen := func(rec *httptest.ResponseRecorder) string {
		var b strings.Builder
		fmt.Fprintln(&b, rec.Code)
		for _, k := range slices.Sorted(maps.Keys(rec.Header())) {
			fmt.Fprintln(&b, k, rec.Header()[k])
		}
		return b.String() + rec.Body.String()
	}

	for _, path := range []string{wire.PathEnrollmentLook, wire.PathEnrollmentApprove, wire.PathEnrollmentDeny, wire.PathEnrollPoll} {
		answers := map[string][]string{}
		for name, m := range dead {
			var rec *httptest.ResponseRecorder
			if path == wire.PathEnrollPoll {
				rec = w.do("POST", path, m.poll.Reveal(), "")
			} else {
				rec = w.codeRequest(path, w.creds["member"], m.code)
			}
			answers[seen(rec)] = append(answers[seen(rec)], name)
		}

		if len(answers) != 1 {
			t.Errorf("%s: cases are told apart: %v", path, answers)
		}

		for a := range answers {
			if path == wire.PathEnrollPoll && !strings.HasPrefix(a, "401") || path != wire.PathEnrollPoll && !strings.HasPrefix(a, "404") {
				t.Errorf("%s: invalid code: got %s, want 401 for a poll and 404 otherwise", path, a)
			}
		}
	}
}

// The plane looks up an invalid code and counts the wrong guess in one transaction. If it skipped that write for one
// kind of invalid code, it would answer about a hundred times faster. The test compares median times, which vary by a
// much smaller factor even on a busy host.
func TestAllInvalidCodesTakeSameTime(t *testing.T) { // R7
	w := newWorld(t, machine.Policy{ConfiguredInterval: 30 * time.Second})
	dead := w.deadCodes()
	took := map[string][]time.Duration{}
	for i := range 60 {
		if i%(enroll.MaxWrongCodes/len(dead)) == 0 {
			w.clock.Advance(enroll.GuessWindow)
			must(t, w.store.Logout(t.Context(), secret.FromString(w.creds["member"]).Digest(), w.clock.Now()))
			w.loginAs("member")
		}

		for name, m := range dead {
			start := time.Now()
			rec := w.codeRequest(wire.PathEnrollmentLook, w.creds["member"], m.code)
			took[name] = append(took[name], time.Since(start))
			if rec.Code != http.StatusNotFound {
				t.Fatalf("request to PathEnrollmentLook: got name %v, status %v, body %v; want status 404", name, rec.Code, rec.Body)
			}
		}
	}

	least, most := time.Hour, time.Duration(0)
	for name, all := range took {
		slices.Sort(all)
		median := all[len(all)/2]
		t.Logf("%s: %s", name, median)
		least, most = min(least, median), max(most, median)
	}

	if most > 20*least {
		t.Errorf("the slowest case takes %s, the fastest %s", most, least)
	}
}

func TestApproveAdmitsForPersonAndCleansReport(t *testing.T) { // R7, R8, R13
	w := newWorld(t, machine.Policy{ConfiguredInterval: 30 * time.Second})
	m := w.enroll(secret.New(""),
		`{"host":"ip-192-0-2-17","account":"root\u001b[2J","os":"linux","arch":"amd64","version":"9","scope":"galaxy","service_manager":"../../x","owner":"owner","machine":"`+w.id+`"}`)
	var look wire.Enrollment
	rec := w.codeRequest(wire.PathEnrollmentLook, w.creds["member"], strings.ToLower(m.code))
	must(t, json.Unmarshal(rec.Body.Bytes(), &look))
	if !look.Unproven || look.Code != m.code || strings.Contains(rec.Body.String(), "192-0-2-17") ||
		strings.Contains(rec.Body.String(), "u001b") || look.Report.Scope != "" || look.Report.ServiceManager != "" {
		t.Fatal(rec.Body)
	}

	for _, kind := range []string{"", "token:all", "machine"} {
		for _, path := range []string{wire.PathEnrollmentLook, wire.PathEnrollmentApprove, wire.PathEnrollmentDeny} {
			if rec := w.codeRequest(path, w.creds[kind], m.code); rec.Code != http.StatusUnauthorized && rec.Code != http.StatusForbidden {
				t.Errorf("%s as %q: %d", path, kind, rec.Code)
			}
		}
	}

	rec = w.do("POST", wire.PathEnrollmentApprove, w.creds["member"], fmt.Sprintf(`{"code":%q,"name":"mine","labels":{"a":"b"}}`, m.code))
	var did wire.Enrolled
	must(t, json.Unmarshal(rec.Body.Bytes(), &did))

	row, err := w.store.Machine(t.Context(), did.Machine)
	if err != nil || row.Owner != "member" || row.Name != "mine" || row.Labels["a"] != "b" || did.Status != wire.AdmitNew {
		t.Fatalf("Machine: got body %v, row %v, error %v; want a new machine named mine, owned by member, with a=b", rec.Body, row, err)
	}

	rec = w.do("POST", wire.PathEnrollPoll, m.poll.Reveal(), "")
	if strings.Contains(rec.Body.String(), "fm_") || !strings.Contains(rec.Body.String(), did.Machine) {
		t.Fatalf(`POST PathEnrollPoll: got %v, want body without "fm_" and body containing %q`, rec.Body, did.Machine)
	}
}

func TestApproveRequiresTouch(t *testing.T) {
	w := newWorld(t, machine.Policy{ConfiguredInterval: 30 * time.Second})
	w.api.RequireTouch = true
	key := newSK(t, "ed25519", 1)
	w.giveKey("member", key)
	w.clock.Advance(rightschange.NewKeyWaitPeriod)

	m := w.enroll(secret.New(""), aReport)
	if rec := w.codeRequest(wire.PathEnrollmentApprove, w.creds["member"], m.code); rec.Code != http.StatusForbidden ||
		!strings.Contains(rec.Body.String(), wire.CodeTouchRequired) {
		t.Fatalf("request to PathEnrollmentApprove: got status %v, body %v; want status 403 and body containing wire.CodeTouchRequired", rec.Code, rec.Body)
	}

	normal, _ := wire.NormalizeEnrollCode(m.code)
	approve := func(subject string) int {
		touch := w.touch(key, wire.NamespaceAdmit, func(n string) []byte { return wire.AdmitTextToSign(n, w.api.URL, subject) })
		b, err := json.Marshal(wire.CodeRequest{Code: m.code, TouchProof: touch})
		must(t, err)
		return w.do("POST", wire.PathEnrollmentApprove, w.creds["member"], string(b)).Code
	}

	if got := approve(wire.ApproveTouchSubject("00000000")); got != http.StatusForbidden {
		t.Fatal("a touch for another code:", got)
	}
	if got := approve(wire.ApproveTouchSubject(normal)); got != http.StatusOK {
		t.Fatalf("approve: got %v, want status 200", got)
	}
}

// An attacker with the same IP address as two machines sends more requests than the plane keeps. A
// person can still approve both: the machine that asked before the flood, and the one that asks
// after it.
func TestFloodFromSameAddressKeepsNoMachineOut(t *testing.T) {
	w := newWorld(t, machine.Policy{ConfiguredInterval: 30 * time.Second})
	approved := func(m waiting) bool {
		return w.codeRequest(wire.PathEnrollmentApprove, w.creds["member"], m.code).Code == http.StatusOK
	}

	early := w.enroll(secret.New(""), aReport)
	for range 4 {
		for range enroll.MaxPending / 2 {
			w.enroll(secret.New(""), aReport)
		}
		w.clock.Advance(enroll.PollInterval)
		if rec := w.do("POST", wire.PathEnrollPoll, early.poll.Reveal(), ""); rec.Code != http.StatusOK {
			t.Fatalf("the flood removed a machine that polls: %d %s", rec.Code, rec.Body)
		}
	}

	if late := w.enroll(secret.New(""), aReport); !approved(early) || !approved(late) {
		t.Error("a machine cannot be approved")
	}
}

func TestEnrollRefusesEmptySecrets(t *testing.T) { // R24
	w := newWorld(t, machine.Policy{ConfiguredInterval: 30 * time.Second})
	good, none := secret.New("x").Digest().Hex(), secret.Text{}.Digest().Hex()
	for _, d := range [][3]string{{none, good, good}, {good, none, good}, {good, good, none},
		{good, good, good}, {"", good, good}, {good, "x", good}, {strings.Repeat("0", 64), good, good}} {
		body := fmt.Sprintf(`{"installation_digest":%q,"credential_digest":%q,"poll_digest":%q,"report":{}}`, d[0], d[1], d[2])
		if rec := w.do("POST", wire.PathEnroll, "", body); rec.Code != http.StatusBadRequest {
			t.Errorf("%v: POST PathEnroll: got status %d, body %s; want status 400", d, rec.Code, rec.Body)
		}
	}

	if rec := w.do("POST", wire.PathEnrollPoll, "", ""); rec.Code != http.StatusUnauthorized {
		t.Errorf("POST PathEnrollPoll: got status %v, want status 401", rec.Code)
	}
}

func TestSealedValuesOfLongCodeHaveLimits(t *testing.T) {
	w := newWorld(t, machine.Policy{ConfiguredInterval: time.Minute})
	tooLong := func(limit int) string { return base64.StdEncoding.EncodeToString(make([]byte, limit+1)) }
	code := w.enroll(secret.New(""), aReport).code
	for field, rec := range map[string]*httptest.ResponseRecorder{
		"sealed_address": w.do("POST", wire.PathEnroll, "", fmt.Sprintf(`{"sealed_address":%q}`, tooLong(wire.MaxSealedAudienceKey))),
		"sealed_signer": w.do("POST", wire.PathEnrollmentApprove, w.creds["owner"],
			fmt.Sprintf(`{"code":%q,"sealed_signer":%q}`, code, tooLong(wire.MaxSealedSigner))),
	} {
		if rec.Code != http.StatusBadRequest || !strings.Contains(rec.Body.String(), field) {
			t.Errorf("%s: got %d %s", field, rec.Code, rec.Body)
		}
	}
}

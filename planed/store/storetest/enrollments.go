package storetest

import (
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/enroll"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/machinecred"
	"fleet.example/fleet/planed/store"
)

// applicant is a machine that waits for approval, along with its secrets.
type applicant struct {
	code                     string
	installation, cred, poll secret.Text
}

func newApplicant() applicant {
	return applicant{enroll.NewCode(), secret.New(""), secret.New("fm_"), secret.New("fp_")}
}

func (a applicant) digest() secret.Digest {
	d, _, _ := enroll.DigestCode(a.code)
	return d
}

func (a applicant) ask(t testing.TB, s store.Store, at time.Time) error {
	return a.askFrom(t, s, at, enroll.NetworkDigest{})
}

func (a applicant) askFrom(t testing.TB, s store.Store, at time.Time, from enroll.NetworkDigest) error {
	return s.AddEnrollmentRequest(t.Context(), a.digest(), enroll.Request{
		InstallationDigest: a.installation.Digest(),
		CredentialDigest:   a.cred.Digest(),
		PollSecretDigest:   a.poll.Digest(),
		Report:             wire.EnrollReport{Host: "box", Account: "ops", Scope: "user"},
		SealedAudienceKey:  []byte("address"),
		RequestedAt:        at,
		ExpiresAt:          at.Add(enroll.RequestLifetime),
		SourceNetwork:      from,
	})
}

func apply(t testing.TB, s store.Store, at time.Time) applicant {
	t.Helper()
	a := newApplicant()
	if err := a.ask(t, s, at); err != nil {
		t.Fatal(err)
	}
	return a
}

// enrollments tests that a request can be approved only once, and that the approval can be collected only once
// and only by the requesting machine. Used, denied, expired and replaced codes must look like unknown codes.
func enrollments(t *testing.T, f Fixture) { // R7
	s := f.Open(t)
	ctx := t.Context()
	decide := func(a applicant, by machine.Requester, approve bool) (store.DecisionResult, error) {
		return s.DecideEnrollment(ctx, store.EnrollmentDecision{By: by, At: Base, CodeDigest: a.digest(), Approve: approve, SealedSigner: []byte("signer")})
	}
	poll := func(a applicant, at time.Time) (store.EnrollmentStatus, error) {
		return s.PollEnrollment(ctx, a.poll.Digest(), at)
	}

	a := apply(t, s, Base)
	if p, err := poll(a, Base); err != nil || p.Machine != "" {
		t.Fatal(p, err)
	}

	r, err := s.LookUpCode(ctx, a.digest(), Member, Base)
	if err != nil || r.Report.Host != "box" {
		t.Fatal(r, err)
	}

	// Flushed requests and all approvals survive a crash.
	if err := s.Flush(ctx); err != nil {
		t.Fatal(err)
	}

	f.Crash(t, s)
	s = f.Open(t)
	did, err := decide(a, Member, true)
	if err != nil || did.Outcome != machinecred.AdmitNew || did.Row.Owner != "mo" ||
		string(did.Request.SealedAudienceKey) != "address" || did.Row.Credential.CurrentSecret != a.cred.Digest() {
		t.Fatal(did, err)
	}

	f.Crash(t, s)
	s = f.Open(t)
	if _, err := s.PollEnrollment(ctx, a.cred.Digest(), Base); !errors.Is(err, store.ErrNotFound) {
		t.Fatal("poll with the credential instead of the poll secret, want ErrNotFound:", err)
	}

	p, err := poll(a, Base)
	if err != nil || p.Machine != did.Row.ID || p.CredentialGeneration != 1 || p.Owner != "mo" || string(p.SealedSigner) != "signer" {
		t.Fatal(p, err)
	}

	used, denied, expired, replaced := a, apply(t, s, Base), apply(t, s, Base.Add(-enroll.RequestLifetime)), apply(t, s, Base)
	if _, err := decide(denied, Member, false); err != nil {
		t.Fatal(err)
	}

	again := replaced
	again.code, again.poll = enroll.NewCode(), secret.New("fp_")
	if err := again.ask(t, s, Base); err != nil {
		t.Fatal(err)
	}

	for name, x := range map[string]applicant{"used": used, "denied": denied, "expired": expired, "replaced": replaced, "unknown": newApplicant()} {
		_, lookErr := s.LookUpCode(ctx, x.digest(), Member, Base)
		_, approveErr := decide(x, Member, true)
		_, denyErr := decide(x, Member, false)
		for _, err := range []error{lookErr, approveErr, denyErr} {
			if err != store.ErrNoCode {
				t.Errorf("%s: %v", name, err)
			}
		}
		if _, err := poll(x, Base); err != store.ErrNotFound {
			t.Errorf("%s: %v", name, err)
		}
	}

	// A new request must replace an earlier one with the same poll secret. Otherwise, requests that share a poll
	// secret could exceed the limit of enroll.MaxPending.
	for range 2 {
		first := newApplicant()
		second := newApplicant()
		second.poll = first.poll

		var asking sync.WaitGroup
		for _, a := range []applicant{first, second} { // both at the same time
			asking.Go(func() {
				if err := a.ask(t, s, Base); err != nil {
					t.Error(err)
				}
			})
		}

		asking.Wait()
		_, err1 := s.LookUpCode(ctx, first.digest(), Owner, Base)
		_, err2 := s.LookUpCode(ctx, second.digest(), Owner, Base)
		if (err1 == nil) == (err2 == nil) {
			t.Fatalf("two requests with the same poll secret: %v, %v; want one request", err1, err2)
		}
	}

	if r, err := s.LookUpCode(ctx, again.digest(), Owner, Base); err != nil || r.CredentialDigest != again.cred.Digest() {
		t.Fatal(r, err)
	}

	// An approval that is not collected expires, and the machine asks again.
	if _, err := decide(again, Owner, true); err != nil {
		t.Fatal(err)
	}
	if _, err := poll(again, Base.Add(enroll.RequestLifetime)); !errors.Is(err, store.ErrNotFound) {
		t.Fatal(err)
	}

	retry := again
	retry.code, retry.poll, retry.cred = enroll.NewCode(), secret.New("fp_"), secret.New("fm_")
	if err := retry.ask(t, s, Base); err != nil {
		t.Fatal(err)
	}

	if did, err := decide(retry, Owner, true); err != nil || did.Outcome != machinecred.AdmitReplaced {
		t.Fatal(did, err)
	}

	// Approval must fail for a machine that has already used its credential, and the request must stay pending
	// (R23).
	if c, err := s.CheckIn(ctx, store.CheckIn{
		Machine:   did.Row.ID,
		Presented: machine.Bearer(a.cred.Digest()), Header: wire.CheckInHeader{AgentRunID: "i", Seq: 1}, At: Base,
		DecodeBody: func() (*wire.CheckBody, error) { b := Running(); return &b, nil },
	}); err != nil || c.Validity != machinecred.Current {
		t.Fatal(c, err)
	}

	thief := newApplicant()
	thief.installation = a.installation
	if err := thief.ask(t, s, Base); err != nil {
		t.Fatal(err)
	}

	var living *store.AlreadyAdmittedError
	if _, err := decide(thief, Owner, true); !errors.As(err, &living) || living.Machine != did.Row.ID {
		t.Fatal(err)
	}

	if p, err := poll(thief, Base); err != nil || p.Machine != "" {
		t.Fatal(p, err)
	}
	if problems, err := s.Verify(ctx); err != nil || len(problems) > 0 {
		t.Fatal(problems, err)
	}

	doc, err := s.Audit(ctx, store.AuditFilter{})
	if err != nil {
		t.Fatal(err)
	}

	for _, want := range []string{
		"person:mo enroll.approve machine:" + did.Row.ID,
		"person:mo enroll.deny enrollment",
		"person:mo person.wrong_code person:mo",
	} {
		if !slices.ContainsFunc(doc.Entries, func(e wire.AuditEntry) bool { return e.Actor+" "+e.Action+" "+e.Subject == want }) {
			t.Errorf("not audited: %s", want)
		}
	}

	s.Close()
}

// guesses tests the limit on wrong enrollment codes. A person cannot get around it with several sessions,
// parallel requests or a plane crash, and one person's guesses do not block anybody else.
func guesses(t *testing.T, f Fixture) { // R7
	s := f.Open(t)
	ctx := t.Context()
	real := apply(t, s, Base)
	if err := s.Flush(ctx); err != nil {
		t.Fatal(err)
	}

	var looked atomic.Int64
	var wg sync.WaitGroup
	for range 3 * enroll.MaxWrongCodes {
		wg.Go(func() {
			var blocked *store.TooManyGuessesError
			switch _, err := s.LookUpCode(ctx, newApplicant().digest(), Member, Base); {
			case errors.Is(err, store.ErrNoCode):
				looked.Add(1)
			case !errors.As(err, &blocked) || blocked.Wait != enroll.GuessWindow:
				t.Error(err)
			}
		})
	}

	wg.Wait()
	if n := looked.Load(); n != enroll.MaxWrongCodes {
		t.Fatalf("%d codes were looked up, want %d", n, enroll.MaxWrongCodes)
	}

	f.Crash(t, s)
	s = f.Open(t)
	defer func() { s.Close() }()

	var blocked *store.TooManyGuessesError
	_, lookErr := s.LookUpCode(ctx, real.digest(), Member, Base)
	_, decideErr := s.DecideEnrollment(ctx, store.EnrollmentDecision{By: Member, At: Base, CodeDigest: real.digest(), Approve: true})
	if !errors.As(lookErr, &blocked) || !errors.As(decideErr, &blocked) {
		t.Fatal("correct code after too many wrong ones, want TooManyGuessesError:", lookErr, decideErr)
	}

	if _, err := s.LookUpCode(ctx, real.digest(), Other, Base); err != nil {
		t.Fatal("another person is blocked too:", err)
	}

	late := apply(t, s, Base.Add(enroll.GuessWindow))
	if _, err := s.LookUpCode(ctx, late.digest(), Member, Base.Add(enroll.GuessWindow)); err != nil {
		t.Fatal("the person is still blocked after the window:", err)
	}

	// Unlocking a person must reset the count of wrong codes, because a thief may have entered them.
	join(t, s, "dana", wire.RoleOwner, "SHA256:d")
	join(t, s, Member.Person, wire.RoleMember, "SHA256:m")

	// A sole owner cannot be locked, so an unlock with RevokeAddedSince must also work for a person who is not locked.
	for _, unlock := range [][]store.PersonChange{{{Lock: true}, {Unlock: true}}, {{Unlock: true, RevokeAddedSince: Base.Add(time.Hour)}}} {
		for _, c := range unlock {
			if _, err := s.ChangePerson(ctx, change(c, Member.Person)); err != nil {
				t.Fatal(err)
			}
		}
		for range enroll.MaxWrongCodes {
			if _, err := s.LookUpCode(ctx, newApplicant().digest(), Member, Base); !errors.Is(err, store.ErrNoCode) {
				t.Fatal("the person is still blocked after an unlock:", err)
			}
		}
	}
}

// floods sends more enrollment requests than the store can hold. The store may evict only requests from the
// flooding network, and must keep every request that a person has looked at.
func floods(t *testing.T, f Fixture) { // R7
	s := f.Open(t)
	defer func() { s.Close() }()

	machines := make([]applicant, 8)
	for i := range machines {
		machines[i] = newApplicant()
		if err := machines[i].askFrom(t, s, Base, enroll.NetworkDigest{byte(min(i, 1))}); err != nil { // machine 0 shares the flood's network
			t.Fatal(err)
		}
	}

	if _, err := s.LookUpCode(t.Context(), machines[0].digest(), Member, Base); err != nil {
		t.Fatal(err)
	}

	var mu sync.Mutex
	var flood []applicant
	var wg sync.WaitGroup
	for range 16 {
		wg.Go(func() {
			for range enroll.MaxPending / 8 {
				a := newApplicant()
				if err := a.ask(t, s, Base.Add(time.Second)); err != nil {
					t.Error(err)
				}
				mu.Lock()
				flood = append(flood, a)
				mu.Unlock()
			}
		})
	}

	wg.Wait()
	kept := func() (n int) {
		for _, a := range append(flood, machines...) {
			if _, err := s.PollEnrollment(t.Context(), a.poll.Digest(), Base); err == nil {
				n++
			}
		}
		return n
	}

	before := kept()
	if before > enroll.MaxPending || before < enroll.MaxPending/2 {
		t.Errorf("unexpected number of pending requests: %d", before)
	}

	for i, a := range machines {
		if _, err := s.PollEnrollment(t.Context(), a.poll.Digest(), Base); err != nil {
			t.Errorf("the request from machine %d was evicted: %v", i, err)
		}
	}

	s.Close()
	s = f.Open(t)
	if after := kept(); after != before {
		t.Errorf("%d requests are pending after a restart, %d were pending before", after, before)
	}

	if d, err := s.DecideEnrollment(t.Context(), store.EnrollmentDecision{By: Member, At: Base,
		CodeDigest: machines[0].digest(), Approve: true}); err != nil || d.Row == nil {
		t.Errorf("%+v, %v", d, err)
	}
}

// imageRequests tests that a repeated request is listed once, until it expires or a person admits its credential.
func imageRequests(t *testing.T, f Fixture) { // R7
	s := f.Open(t)
	ctx := t.Context()
	apply(t, s, Base) // a machine with a code

	a := newApplicant()
	for range 2 {
		unknown := secret.New("").Digest()
		r := enroll.Request{InstallationDigest: a.installation.Digest(), CredentialDigest: a.cred.Digest(),
			PollSecretDigest: unknown, SealedImageRequest: []byte("sealed"),
			RequestedAt: Base, ExpiresAt: Base.Add(enroll.ImageRequestLifetime)}
		if err := s.AddEnrollmentRequest(ctx, unknown, r); err != nil {
			t.Fatal(err)
		}
	}

	wantListed := func(at time.Time, want int) {
		t.Helper()
		if got, err := s.PendingImageRequests(ctx, at); err != nil || len(got) != want || (want > 0 && string(got[0].SealedImageRequest) != "sealed") {
			t.Fatalf("want %d requests, got %+v, %v", want, got, err)
		}
	}

	wantMachine := func(credential secret.Text, want string) {
		t.Helper()
		if got, err := s.FindAdmittedMachine(ctx, a.installation.Digest(), credential.Digest()); err != nil || got.Machine != want {
			t.Fatalf("want the machine %q, got %+v, %v", want, got, err)
		}
	}

	wantListed(Base, 1)
	wantListed(Base.Add(enroll.ImageRequestLifetime), 0)
	wantMachine(a.cred, "")

	did, err := s.Admit(ctx, machine.Admission{By: Member, Installation: a.installation.Digest(), CredentialDigest: a.cred.Digest()}, Base)
	if err != nil {
		t.Fatal(err)
	}

	if got, err := s.FindAdmittedMachine(ctx, a.installation.Digest(), secret.New("fm_").Digest()); err != nil || !got.HasOtherCredential {
		t.Fatalf("want the installation taken for another credential, got %+v, %v", got, err)
	}

	wantListed(Base, 0)
	f.Crash(t, s)
	s = f.Open(t)
	wantMachine(a.cred, did.Row.ID)
	wantMachine(secret.New("fm_"), "")
}

func onlyBrowserGetsItsDecisionAgain(t *testing.T, f Fixture) { // R7
	s := f.Open(t)
	defer s.Close()

	ctx := t.Context()
	login, browser := Owner, Owner
	login.SessionDigest = join(t, s, "dana", wire.RoleOwner, "SHA256:d").Digest()
	browser.SessionDigest = secret.New("fw_").Digest()
	link := secret.New("fl_").Digest()
	if err := s.CreateSignInLink(ctx, login, "SHA256:d", link, Base, Base.Add(time.Minute)); err != nil {
		t.Fatal(err)
	}
	if _, err := s.RedeemSignInLink(ctx, link, browser.SessionDigest, Base, Base.Add(time.Hour)); err != nil {
		t.Fatal(err)
	}

	code := apply(t, s, Base).digest()
	var admitted [4]string
	var taps sync.WaitGroup
	for i := range admitted {
		taps.Go(func() {
			did, err := s.DecideEnrollment(ctx, store.EnrollmentDecision{By: browser, At: Base, CodeDigest: code, Approve: true})
			switch repeated, isRepeated := errors.AsType[*store.AlreadyDecidedError](err); {
			case isRepeated:
				admitted[i] = repeated.Machine
			case err == nil:
				admitted[i] = did.Row.ID
			default:
				t.Error(err)
			}
		})
	}
	taps.Wait()

	if ids := slices.Compact(admitted[:]); len(ids) != 1 || ids[0] == "" {
		t.Errorf("got the machines %q, want one", ids)
	}
	if _, err := s.LookUpCode(ctx, code, login, Base); !errors.Is(err, store.ErrNoCode) {
		t.Errorf("another session: got %v, want ErrNoCode", err)
	}
}

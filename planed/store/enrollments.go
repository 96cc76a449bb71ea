package store

import (
	"context"
	"errors"
	"fmt"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/enroll"
	"fleet.example/fleet/planed/machine"
)

// ErrEnrollmentsFull means that the table of approval requests is full and none can be evicted. A request is protected from
// eviction once a person has viewed it.
var ErrEnrollmentsFull = errors.New("too many machines are waiting for approval")

// ErrNoCode is the answer to any code that matches no waiting machine. The answer does not say whether the code
// is unknown, expired, refused or used.
var ErrNoCode = errors.New("no machine with this code is waiting for approval")

// TooManyGuessesError is the error for a person who entered too many wrong codes. For a while, every code that this
// person enters gets this error, even a correct one.
type TooManyGuessesError struct{ Wait time.Duration }

func (e *TooManyGuessesError) Error() string {
	return fmt.Sprintf("too many wrong codes; try again in %s", e.Wait.Round(time.Second))
}

// AlreadyAdmittedError means that an installation cannot be approved again, because it is already admitted and has used
// its credential successfully (R23).
type AlreadyAdmittedError struct{ Machine string }

func (e *AlreadyAdmittedError) Error() string {
	return "this installation is already admitted as " + e.Machine + ", and its credential works"
}

// NameTakenError means that a machine cannot be admitted under a name, because Holder has it, perhaps in another case (R14).
type NameTakenError struct{ Holder wire.MachineSortKey }

func (e *NameTakenError) Error() string {
	return "machine " + e.Holder.ID + " is already named " + e.Holder.Name
}

// AlreadyDecidedError means that this browser session has recently approved or denied the code, as after a double tap or a
// reload. Other sessions get ErrNoCode (R7).
type AlreadyDecidedError struct {
	Machine string // the ID of the admitted machine, or "" after a denial
}

func (*AlreadyDecidedError) Error() string { return "this session has already decided on the code" }

// EnrollmentDecision is what a person decided about a waiting machine.
type EnrollmentDecision struct {
	IsFromWeb    bool // see machine.Row.IsUnfinished
	By           machine.Requester
	At           time.Time
	CodeDigest   secret.Digest
	Approve      bool // false denies the request
	MachineName  string
	Labels       map[string]string
	SealedSigner []byte // opaque to the plane; the machine gets it with the approval
}

// DecisionResult is the outcome of an EnrollmentDecision. AdmitResult is zero after a denial.
type DecisionResult struct {
	AdmitResult
	Request enroll.Request
}

// EnrollmentStatus is the answer to a waiting machine's poll. It is zero until a person decides.
type EnrollmentStatus struct {
	Machine              string // empty until a person decides
	CredentialGeneration int64
	MachineName          string
	Owner                string
	SealedSigner         []byte
	HasOtherCredential   bool // only from FindAdmittedMachine: the installation has a machine, whose credential is another one
}

// Enrollments is the part of a store that handles machines waiting for approval.
type Enrollments interface {
	// AddEnrollmentRequest adds a request under the digest of its code. It returns ErrExists if the code is taken, or
	// ErrEnrollmentsFull. The request replaces any pending one from the same installation, and can evict others if the
	// table is full (see enroll.Table). AddEnrollmentRequest does not wait for a disk write, because its callers are
	// unauthenticated.
	AddEnrollmentRequest(ctx context.Context, code secret.Digest, r enroll.Request) error
	// LookUpCode finds a waiting machine by the code that a person entered. If the code matches no machine, the
	// failure is counted in the same transaction and the answer is ErrNoCode. A person over the limit gets a
	// *TooManyGuessesError, and the code is not looked up.
	LookUpCode(ctx context.Context, code secret.Digest, by machine.Requester, now time.Time) (enroll.Request, error)
	// DecideEnrollment approves or denies a waiting machine. It returns the same errors as
	// LookUpCode, *AlreadyAdmittedError and *NameTakenError. After the last two, the machine is still waiting.
	DecideEnrollment(ctx context.Context, d EnrollmentDecision) (DecisionResult, error)
	// PollEnrollment returns the decision to the holder of the poll secret. An approval is returned only once. If the
	// request was denied, has expired or is unknown, the error is ErrNotFound.
	PollEnrollment(ctx context.Context, poll secret.Digest, now time.Time) (EnrollmentStatus, error)
	// PendingImageRequests returns the requests with a SealedRequest that have not expired, without those that a person has
	// admitted.
	PendingImageRequests(ctx context.Context, now time.Time) ([]enroll.Request, error)
	// PendingReadmissions returns the Readmission of each request that has one and has not expired.
	PendingReadmissions(ctx context.Context, now time.Time) ([]wire.Readmission, error)
	// FindAdmittedMachine returns the machine that a person has admitted with this installation and credential, if any.
	FindAdmittedMachine(ctx context.Context, installation, credential secret.Digest) (EnrollmentStatus, error)
}

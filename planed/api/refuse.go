package api

import (
	"errors"
	"fmt"
	"net/http"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/planed/login"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/machinecred"
	"fleet.example/fleet/planed/rotation"
	"fleet.example/fleet/planed/store"
)

// httpError is an error that carries the HTTP status and body to send to the client.
type httpError struct {
	status int
	detail wire.ErrorDetail
}

func (e *httpError) Error() string { return e.detail.Code + ": " + e.detail.Message }

func badRequestf(format string, args ...any) error {
	return &httpError{http.StatusBadRequest, wire.ErrorDetail{Code: wire.CodeBadRequest, Message: fmt.Sprintf(format, args...)}}
}

// rateLimitError is the error for a caller who must wait before the next request.
type rateLimitError struct {
	wait   time.Duration
	reason string
}

func (e *rateLimitError) Error() string { return e.reason }

var (
	// errUnauthorized is the answer to every caller without a valid credential. It
	// reveals neither why the request was refused nor which machines or people
	// exist (R22).
	errUnauthorized = &httpError{http.StatusUnauthorized, wire.ErrorDetail{Code: wire.CodeUnauthorized}}
	errForbidden    = &httpError{http.StatusForbidden,
		wire.ErrorDetail{Code: wire.CodeForbidden, Message: "this request is not allowed with your role or token"}}
	errTouchRequired = &httpError{http.StatusForbidden, wire.ErrorDetail{Code: wire.CodeTouchRequired,
		Message: "this plane requires a touch of your security key to admit a machine",
		Hint:    "create a key with ssh-keygen -t ed25519-sk, register it with fleet person key add, and load it into ssh-agent; the new key can admit machines one hour after you register it"}}
	errTooLarge   = &httpError{http.StatusRequestEntityTooLarge, wire.ErrorDetail{Code: wire.CodeTooLarge, Message: "the request body is too large"}}
	errOverloaded = &httpError{http.StatusServiceUnavailable, wire.ErrorDetail{Code: wire.CodeBusy, Message: "the plane is overloaded"}}
)

// errorResponse is the only place that turns errors into responses.
func (a *API) errorResponse(err error) (int, wire.ErrorDetail) {
	var r *httpError
	var gone *store.MachineDeletedError
	var limited *rateLimitError
	var often *store.RateLimitError
	var others *store.OthersKeyError

	detail := func(code string) wire.ErrorDetail { return wire.ErrorDetail{Code: code, Message: err.Error()} }
	switch {
	case errors.As(err, &r):
		return r.status, r.detail
	case errors.As(err, &gone):
		return http.StatusGone, wire.ErrorDetail{Code: wire.CodeDeleted, Message: gone.Error(), DeletedMachine: gone.Deleted}
	case errors.As(err, &limited), errors.As(err, &often):
		return http.StatusTooManyRequests, detail(wire.CodeBusy)
	case errors.Is(err, store.ErrNotFound), errors.Is(err, store.ErrNoPerson), errors.Is(err, store.ErrNoLog):
		return http.StatusNotFound, detail(wire.CodeNotFound)
	case errors.Is(err, machine.ErrNotYours):
		return http.StatusForbidden, detail(wire.CodeForbidden)
	case errors.Is(err, rotation.ErrNotRunning), errors.Is(err, rotation.ErrNarrowing),
		errors.Is(err, rotation.ErrNoGateToken), errors.Is(err, rotation.ErrTooManyExcluded),
		errors.Is(err, rotation.ErrOtherRunning), errors.Is(err, rotation.ErrUnsigned), errors.As(err, new(*rotation.VersionError)),
		errors.Is(err, store.ErrKeyTaken), errors.Is(err, store.ErrTooManyKeys), errors.Is(err, store.ErrExists), errors.Is(err, machine.ErrOtherRecord),
		errors.Is(err, machine.ErrAlreadyJoined),
		errors.Is(err, machinecred.ErrGeneration), errors.Is(err, machinecred.ErrReused), errors.Is(err, machinecred.ErrSuperseded):
		return http.StatusConflict, detail(wire.CodeConflict)
	case errors.Is(err, rotation.ErrDrillRunning), errors.Is(err, rotation.ErrRunning):
		return http.StatusConflict, wire.ErrorDetail{
			Code:    wire.CodeConflict,
			Message: err.Error(),
			Hint:    "check its progress with fleet rotate gate --status, or cancel it with fleet rotate gate --abort",
		}
	case errors.As(err, new(*store.NameTakenError)):
		return http.StatusConflict, wire.ErrorDetail{Code: wire.CodeNameTaken, Message: err.Error(),
			Hint: "repeat the command with another name, or with that machine's name and --replace for new hardware"}
	case errors.Is(err, machine.ErrCloneSuspected):
		return http.StatusConflict, wire.ErrorDetail{Code: wire.CodeConflict, Message: err.Error(),
			Hint: "shut down the copy, then rotate the machine by name, without --older-than"}
	case errors.Is(err, store.ErrLastOwner):
		return http.StatusConflict, wire.ErrorDetail{Code: wire.CodeConflict, Message: err.Error(),
			Hint: "invite another owner first: fleet person add NAME --role owner --out FILE"}
	case errors.Is(err, store.ErrOwnsMachines):
		return http.StatusConflict, wire.ErrorDetail{Code: wire.CodeConflict, Message: err.Error(),
			Hint: "transfer the machines with fleet transfer, or lock the user with fleet person lock"}
	case errors.As(err, &others):
		return http.StatusConflict, wire.ErrorDetail{Code: wire.CodeConflict, Message: err.Error(),
			Hint: "log in with another key (--key FILE), or ask an owner to remove this key from the other user: fleet person key rm " +
				others.KeyOwner + " " + others.Key}
	case errors.Is(err, store.ErrKeyRemoved):
		return http.StatusConflict, wire.ErrorDetail{Code: wire.CodeConflict, Message: err.Error(),
			Hint: "create another key with ssh-keygen -t ed25519 -f ~/.ssh/id_fleet, and add --key ~/.ssh/id_fleet to the login"}
	case errors.Is(err, store.ErrTooManyTokens):
		return http.StatusConflict, wire.ErrorDetail{Code: wire.CodeConflict, Message: err.Error(), Hint: "remove old tokens with fleet token rm NAME"}
	case errors.Is(err, store.ErrTooManyImages):
		return http.StatusConflict, wire.ErrorDetail{Code: wire.CodeConflict, Message: err.Error(), Hint: "retire old images with fleet image retire NAME"}
	case errors.Is(err, store.ErrLocked):
		return http.StatusConflict, wire.ErrorDetail{Code: wire.CodeConflict, Message: err.Error(), Hint: "unlock the user with fleet person unlock"}
	case errors.Is(err, login.ErrNoTouch):
		return errTouchRequired.status, errTouchRequired.detail
	case errors.Is(err, machine.ErrNoKind), errors.Is(err, naming.ErrTooManyLabels), errors.Is(err, machinecred.ErrNoDigest), errors.Is(err, login.ErrKey),
		errors.As(err, new(*store.NoKeyError)):
		return http.StatusBadRequest, detail(wire.CodeBadRequest)
	case errors.Is(err, store.ErrLoginRefused), errors.Is(err, store.ErrSessionEnded), errors.Is(err, login.ErrNonce), errors.Is(err, login.ErrSignature):
		return errUnauthorized.status, errUnauthorized.detail
	case errors.Is(err, store.ErrStorage):
		if now := a.Now().Unix(); a.storeErrLoggedAt.Swap(now) != now { // log once a second at most: in an outage, every check-in fails
			a.Log.Error("cannot write the store", "error", err.Error())
		}
		return http.StatusServiceUnavailable, wire.ErrorDetail{Code: wire.CodeBusy, Message: "the plane cannot write to its store",
			Hint: "run planed status on the plane's host for details"}
	case errors.Is(err, store.ErrEnrollmentsFull), errors.Is(err, store.ErrLogsFull), errors.Is(err, login.ErrTooManyNonces):
		return http.StatusServiceUnavailable, detail(wire.CodeBusy)
	case isStoreUnavailable(err):
		return http.StatusServiceUnavailable, wire.ErrorDetail{Code: wire.CodeBusy, Message: "the plane is overloaded"}
	}

	if d, ok := a.rightsChangeErrorDetail(err); ok {
		return http.StatusForbidden, d
	}

	a.Log.Error("cannot answer a request", "error", err.Error())
	return http.StatusInternalServerError, wire.ErrorDetail{Code: wire.CodeInternal, Message: "the plane cannot handle this request"}
}

func writeError(w http.ResponseWriter, status int, d wire.ErrorDetail) {
	writeJSON(w, status, wire.Error{Error: d})
}

package depot

import (
	"errors"
	"net/http"
	"strings"

	"fleet.example/fleet/core/protocol/wire"
)

// ErrTooOld means that depotd is older than the previous release. Such a depot states neither its level nor its version, and
// the previous release does not either, so it is recognized only when it does not know a request.
var ErrTooOld = errors.New("depotd is too old for this fleet; upgrade the server with fleet setup USER@HOST --upgrade, or its fleet-plane package")

// newRefusal returns the error for a response that is not a success.
func newRefusal(path string, response *http.Response, body []byte) *Refusal {
	r := &Refusal{Status: response.StatusCode, Text: refusalReason(string(body))}
	isUnknownRoute := r.Status == http.StatusNotFound && r.Text == "404 page not found" // the text of http.ServeMux
	isBuiltIn := strings.HasPrefix(path, "/v1/")
	r.isTooOld = isUnknownRoute && isBuiltIn && response.Header.Get(wire.HeaderLevel) == ""
	return r
}

// Is lets a refusal match ErrTooOld.
func (r *Refusal) Is(target error) bool { return target == ErrTooOld && r.isTooOld }

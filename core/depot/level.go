package depot

import (
	"errors"
	"net/http"
	"strings"

	"fleet.example/fleet/core/protocol/wire"
)

// ErrTooOld means that depotd is unsupported, and has refused a request that it may not know.
var ErrTooOld = errors.New("depotd is too old for this fleet; upgrade the server with fleet setup USER@HOST --upgrade, or its fleet-plane package")

// newRefusal returns the error for a response that is not a success.
func newRefusal(path string, response *http.Response, body []byte) *Refusal {
	r := &Refusal{Status: response.StatusCode, Text: refusalReason(string(body))}
	isUnknown := r.Status == http.StatusNotFound || r.Status == http.StatusMethodNotAllowed
	// A bucket's prefix can be v1 too, but its errors are XML.
	isBuiltIn := strings.HasPrefix(path, "/v1/") && strings.HasPrefix(response.Header.Get("Content-Type"), "text/plain")
	r.isTooOld = isUnknown && isBuiltIn && wire.ParseLevel(response.Header.Get(wire.HeaderLevel)).IsTooOld()
	return r
}

// Is lets a refusal match ErrTooOld.
func (r *Refusal) Is(target error) bool { return target == ErrTooOld && r.isTooOld }

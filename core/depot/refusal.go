package depot

import (
	"errors"
	"net/http"
	"slices"
	"strings"

	"fleet.example/fleet/core/text/printable"
)

// reasonIn returns the printable reason in the body of a refusal. Of an S3 error, it returns only the code and the
// message, because the rest can repeat the signed request.
func reasonIn(body string) string {
	code := element(body, "<Code>")
	if code == "" {
		return printable.Line(strings.TrimSpace(body))
	}
	message := element(body, "<Message>")
	for _, entity := range [][2]string{{"&quot;", `"`}, {"&#34;", `"`}, {"&apos;", "'"}, {"&#39;", "'"}, {"&lt;", "<"}, {"&gt;", ">"}, {"&amp;", "&"}} {
		message = strings.ReplaceAll(message, entity[0], entity[1])
	}
	return printable.Line(strings.TrimSuffix(code+": "+message, ": "))
}

// element returns the text that follows a tag. An XML parser would be too large for agentd.
func element(body, tag string) string {
	_, rest, _ := strings.Cut(body, tag)
	text, _, _ := strings.Cut(rest, "<")
	return strings.TrimSpace(text)
}

// passingCodes are the errors of S3 after which minio-go repeats a request, and two conflicts for which S3 asks the same.
// ExpiredToken is not among them, because a repeated request has the same signature.
var passingCodes = []string{"RequestError", "RequestTimeout", "Throttling", "ThrottlingException", "RequestLimitExceeded", "RequestThrottled",
	"InternalError", "SlowDown", "SlowDownWrite", "SlowDownRead", "ConditionalRequestConflict", "OperationAborted"}

// statusClientClosed is nginx's status for a request that was cut off.
const statusClientClosed = 499

// Passing reports whether the same request can succeed later, although nobody changes anything.
func (r *Refusal) Passing() bool {
	code, _, _ := strings.Cut(r.Text, ":")
	switch r.Status {
	case http.StatusRequestTimeout, http.StatusTooManyRequests, statusClientClosed:
		return true
	case http.StatusInsufficientStorage:
		return false
	}
	return r.Status >= 500 || slices.Contains(passingCodes, code)
}

// missing reports whether an error says that an object does not exist. S3 has the same status for a missing bucket.
func missing(err error) bool {
	refusal, refused := errors.AsType[*Refusal](err)
	return refused && refusal.Status == http.StatusNotFound && !strings.HasPrefix(refusal.Text, "NoSuchBucket")
}

// ReasonFewInodes is the text of a refusal that protects the disk's spare inodes.
const ReasonFewInodes = "the depot's disk is running out of inodes"

// IsFull reports whether the depot has refused something for lack of space. Callers then prune releases, so
// ReasonFewInodes does not count: pruning frees too few inodes to be worth the lost versions.
func IsFull(err error) bool {
	refusal, refused := errors.AsType[*Refusal](err)
	return refused && refusal.Status == http.StatusInsufficientStorage && refusal.Text != ReasonFewInodes
}

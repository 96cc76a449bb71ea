package depot

import (
	"errors"
	"net/http"
	"slices"
	"strings"

	"fleet.example/fleet/core/text/printable"
)

// refusalReason returns the printable reason in the body of a refusal. Of an S3 error, it returns only the code and the
// message, because the rest can repeat the signed request.
func refusalReason(body string) string {
	code := xmlElementText(body, "<Code>")
	if code == "" {
		return printable.Line(strings.TrimSpace(body))
	}
	message := xmlElementText(body, "<Message>")
	for _, entity := range [][2]string{{"&quot;", `"`}, {"&#34;", `"`}, {"&apos;", "'"}, {"&#39;", "'"}, {"&lt;", "<"}, {"&gt;", ">"}, {"&amp;", "&"}} {
		message = strings.ReplaceAll(message, entity[0], entity[1])
	}
	return printable.Line(strings.TrimSuffix(code+": "+message, ": "))
}

// xmlElementText returns the text that follows a tag. An XML parser would be too large for agentd.
func xmlElementText(body, tag string) string {
	_, rest, _ := strings.Cut(body, tag)
	text, _, _ := strings.Cut(rest, "<")
	return strings.TrimSpace(text)
}

// transientS3Codes are the errors of S3 after which minio-go repeats a request, and two conflicts for which S3 asks the same.
// ExpiredToken is not among them, because a repeated request has the same signature.
var transientS3Codes = []string{"RequestError", "RequestTimeout", "Throttling", "ThrottlingException", "RequestLimitExceeded", "RequestThrottled",
	"InternalError", "SlowDown", "SlowDownWrite", "SlowDownRead", "ConditionalRequestConflict", "OperationAborted"}

// statusClientClosed is nginx's status for a request that was cut off.
const statusClientClosed = 499

// IsTransient reports whether the same request can succeed later, although nobody changes anything.
func (r *Refusal) IsTransient() bool {
	code, _, _ := strings.Cut(r.Text, ":")
	switch r.Status {
	case http.StatusRequestTimeout, http.StatusTooManyRequests, statusClientClosed:
		return true
	case http.StatusInsufficientStorage:
		return false
	}
	return r.Status >= 500 || slices.Contains(transientS3Codes, code)
}

// isNotFound reports whether an error says that an object does not exist. S3 has the same status for a missing bucket.
func isNotFound(err error) bool {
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

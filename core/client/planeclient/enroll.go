package planeclient

import (
	"context"
	"errors"
	"net/url"
	"strings"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

// Enroll sends an enrollment request for a machine that is not admitted yet. It needs no token.
func (c *Client) Enroll(ctx context.Context, r wire.EnrollRequest) (a wire.EnrollAnswer, err error) {
	err = c.do(ctx, "POST", wire.PathEnroll, r, &a)
	if f, ok := errors.AsType[*fault.Error](err); ok && f.Code == wire.CodeLoginRequired {
		// This request needs no login, so "unauthorized" can only mean a missing or wrong gate
		// token.
		err = fault.New(fault.Refused, wire.CodeUnauthorized, "the plane refused the enrollment request: the gate token is missing or wrong")
	}
	if err != nil {
		return a, err
	}

	// Do not trust the URL and the approval code that the plane sent, because people will open the URL and paste the
	// code into a shell.
	a.ApprovalURL = c.rebaseURL(a.ApprovalURL)
	code, ok := wire.NormalizeEnrollCode(a.Code)
	if !ok {
		return a, c.incompleteResponseError()
	}

	a.Code = wire.FormatEnrollCode(code)
	return a, nil
}

// maxLinkPathBytes limits the path and query of a plane-supplied URL, in bytes, so that the URL fits in a QR code.
const maxLinkPathBytes = 1024

// rebaseURL rewrites a URL from the plane to point at the host that this client uses, so that a compromised plane
// cannot send a person elsewhere.
func (c *Client) rebaseURL(link string) string {
	u, err := url.Parse(link)
	if err != nil || !strings.HasPrefix(u.Path, "/") {
		return c.url
	}
	page := (&url.URL{Path: u.Path, RawPath: u.RawPath, RawQuery: u.RawQuery}).RequestURI()
	if len(page) > maxLinkPathBytes {
		return c.url
	}
	return c.url + page
}

// PollEnroll asks whether a person has approved an enrollment request. `poll` is the secret of that request. If
// the request ended without approval, the error has the code wire.CodeUnauthorized.
func (c *Client) PollEnroll(ctx context.Context, poll secret.Text) (a wire.EnrollPollAnswer, err error) {
	as := c.WithToken(poll)
	err = as.do(ctx, "POST", wire.PathEnrollPoll, struct{}{}, &a)
	f, ok := errors.AsType[*fault.Error](err)
	if ok && f.Code == wire.CodeLoginRequired {
		err = fault.New(fault.NeedPerson, wire.CodeUnauthorized, "the plane does not recognize the enrollment request")
	}
	return a, err
}

// EnrollmentByCode returns the enrollment request with this code.
func (c *Client) EnrollmentByCode(ctx context.Context, code string) (wire.Enrollment, error) {
	return c.request[wire.Enrollment](ctx, "POST", wire.PathEnrollmentLook, wire.CodeRequest{Code: code})
}

// ApproveEnrollment admits the machine whose enrollment request has this code.
func (c *Client) ApproveEnrollment(ctx context.Context, r wire.CodeRequest) (wire.Enrolled, error) {
	return c.request[wire.Enrolled](ctx, "POST", wire.PathEnrollmentApprove, r)
}

// DenyEnrollment refuses the enrollment request with this code.
func (c *Client) DenyEnrollment(ctx context.Context, code string) (wire.Enrolled, error) {
	return c.request[wire.Enrolled](ctx, "POST", wire.PathEnrollmentDeny, wire.CodeRequest{Code: code})
}

// RequestImageEnrollment asks for approval as a copy of an image, and returns the decision so far. `credential` is the secret that an
// approval admits.
func (c *Client) RequestImageEnrollment(ctx context.Context, credential secret.Text, r wire.ImageRequest) (a wire.EnrollPollAnswer, err error) {
	err = c.WithToken(credential).do(ctx, "POST", wire.PathEnrollImage, r, &a)
	if err != nil && fault.Of(err).Code == wire.CodeLoginRequired {
		return a, ErrGateTokenRequired
	}
	return a, err
}

// PendingImageRequests returns the requests of the copies of images that wait now.
func (c *Client) PendingImageRequests(ctx context.Context) (a wire.ImageRequests, err error) {
	err = c.do(ctx, "GET", wire.PathImageRequests, nil, &a)
	return a, err
}

// ReadmissionRequests returns the requests of machines that ask for their former IDs. The plane has not verified them.
func (c *Client) ReadmissionRequests(ctx context.Context) (wire.Readmissions, error) {
	return c.request[wire.Readmissions](ctx, "GET", wire.PathReadmissions, nil)
}

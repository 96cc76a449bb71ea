package api

import (
	"net/http"

	"github.com/klauspost/compress/gzhttp"

	"fleet.example/fleet/core/protocol/wire"
)

// Who is the kind of caller that is allowed to use a route.
type Who int

const (
	Public    Who = iota // anybody; the answer reveals nothing about the fleet
	Machine              // a machine with a gate token; the store verifies its credential as it makes the change
	Enrolling            // a machine with a gate token, but without a credential
	Sleeper              // a machine, with or without a gate token, so that it can reconnect after missing a rotation
	Person               // a login session
	Owner                // an owner's login session
	Scoped               // a login session, or a token with one of the scopes of the route
	AnyOne               // a login session or any token
)

// gated reports whether the route requires a gate token.
func (w Who) gated() bool { return w == Machine || w == Enrolling }

// own reports whether the handler authenticates the caller itself.
func (w Who) own() bool { return w == Public || w == Sleeper || w.gated() }

// Route is one entry in Routes.
type Route struct {
	Method  string
	Path    string // a pattern of http.ServeMux
	Who     Who
	Scopes  []string // if Who is Scoped, a token needs one of these scopes
	MaxBody int64    // in bytes; 0 forbids a body
	handle  func(*API, *call) error
}

// Maximum sizes of request bodies, in bytes. TestLargestRequestsFit checks that the largest possible login and
// approval requests fit.
const (
	tinyBody   = 1 << 10 // for requests that need no body; some clients send an empty document
	enrollBody = 4 << 10
	smallBody  = 8 << 10
	loginBody  = 16 << 10
	claimBody  = 16 << 10
	adminBody  = 64 << 10
)

var (
	readScope      = []string{wire.ScopeRead}
	orderScope     = []string{wire.ScopeOrder}
	readOrderScope = []string{wire.ScopeRead, wire.ScopeOrder}
)

// Routes lists all routes of the API.
var Routes = []Route{
	{"GET", wire.PathHealthz, Public, nil, 0, (*API).healthz},
	{"GET", wire.PathVersion, Public, nil, 0, (*API).version},

	{"POST", wire.PathCheckIn, Machine, nil, wire.MaxCheckBody, (*API).handleCheckIn},
	{"POST", wire.PathRotate, Machine, nil, smallBody, (*API).rotate},
	{"POST", wire.PathLogUpload, Machine, nil, wire.MaxLogBytes, (*API).uploadLog},
	{"GET", wire.PathMaterial + "/{kind}/{version}", Sleeper, nil, 0, (*API).material},

	{"POST", wire.PathCertificate, Sleeper, nil, smallBody, (*API).certify},
	{"GET", wire.PathTrustBundle, Public, nil, 0, (*API).trustBundle},

	{"POST", wire.PathEnroll, Enrolling, nil, enrollBody, (*API).enroll},
	{"POST", wire.PathEnrollPoll, Enrolling, nil, tinyBody, (*API).poll},
	{"POST", wire.PathEnrollImage, Enrolling, nil, enrollBody, (*API).enrollImage},
	{"GET", wire.PathImageRequests, Person, nil, 0, (*API).imageRequests},
	{"POST", wire.PathEnrollAgain, Public, nil, tinyBody, (*API).enrollAgain},
	{"GET", wire.PathReadmissions, Person, nil, 0, (*API).readmissions},
	{"GET", wire.PathJoinTokens, Scoped, readScope, 0, (*API).joinTokens},
	{"POST", wire.PathJoinTokens, Person, nil, smallBody, body((*API).addImageToken)},
	{"DELETE", wire.PathJoinTokens + "/{digest}", Person, nil, smallBody, (*API).endImageToken},
	{"POST", wire.PathEnrollmentLook, Person, nil, smallBody, body((*API).lookAtCode)},
	{"POST", wire.PathEnrollmentApprove, Person, nil, adminBody, body((*API).approve)},
	{"POST", wire.PathEnrollmentDeny, Person, nil, smallBody, body((*API).deny)},
	{"POST", wire.PathWebLinks, Person, nil, smallBody, (*API).webLink},

	{"POST", wire.PathChallenge, Public, nil, tinyBody, (*API).challenge},
	{"POST", wire.PathLogin, Public, nil, loginBody, (*API).login},
	{"POST", wire.PathLogout, Person, nil, smallBody, (*API).logout},
	{"GET", wire.PathWhoami, AnyOne, nil, 0, (*API).whoami},
	{"POST", wire.PathRestore, Public, nil, loginBody, body((*API).claimRestore)},
	{"DELETE", wire.PathRestore, Owner, nil, tinyBody, (*API).endRestore},

	{"GET", wire.PathMachines, Scoped, readScope, 0, (*API).machines},
	{"POST", wire.PathMachines, Person, nil, adminBody, body((*API).admit)},
	{"GET", wire.PathMachines + "/{id}", Scoped, readScope, 0, (*API).machine},
	{"DELETE", wire.PathMachines + "/{id}", Person, nil, smallBody, (*API).remove},
	{"POST", wire.PathDeletions, Person, nil, adminBody, body((*API).removeMany)},
	{"POST", wire.PathMachines + "/{id}/rename", Person, nil, adminBody, body((*API).rename)},
	{"POST", wire.PathMachines + "/{id}/transfer", Person, nil, smallBody, body((*API).transfer)},
	{"POST", wire.PathMachines + "/{id}/labels", Person, nil, adminBody, body((*API).label)},
	{"POST", wire.PathMachines + "/{id}/requests", Scoped, []string{wire.ScopeRotate, wire.ScopeLogs}, smallBody, body((*API).ask)},
	{"GET", wire.PathMachines + "/{id}/log", Scoped, []string{wire.ScopeLogs}, 0, (*API).uploadedLog},
	{"GET", wire.PathNames, Scoped, readScope, 0, (*API).names},
	{"GET", wire.PathLabels, Scoped, readScope, 0, (*API).labels},
	{"POST", wire.PathResolve, Scoped, readScope, resolveBody, body((*API).resolve)},
	{"POST", wire.PathEvents, Scoped, readScope, adminBody, body((*API).events)},
	{"GET", wire.PathOverview, Scoped, readScope, 0, (*API).overview},

	{"GET", wire.PathRotations + "/{kind}", Scoped, readScope, 0, (*API).rotation},
	{"POST", wire.PathRotations + "/{kind}", Scoped, []string{wire.ScopeRotate}, adminBody, (*API).steer},

	{"POST", wire.PathOrders, Scoped, orderScope, wire.MaxOrderAnswer, body((*API).submitOrder)},
	{"GET", wire.PathOrders, Scoped, readOrderScope, 0, (*API).orders},
	{"GET", wire.PathOrders + "/{machine}/{id}", Scoped, readOrderScope, 0, (*API).order},
	{"POST", wire.PathOrders + "/{machine}/{id}/cancel", Scoped, orderScope, smallBody, (*API).cancelOrder},
	{"POST", wire.PathOrderStops, Scoped, orderScope, wire.MaxBatchRequestBytes, body((*API).stopOrders)},
	{"POST", wire.PathOrderDismissals, Person, nil, smallBody, body((*API).dismissOrders)},
	{"POST", wire.PathOrderSupport, Scoped, readOrderScope, supportBody, body((*API).orderSupport)},
	{"POST", wire.PathBatches, Scoped, orderScope, wire.MaxBatchRequestBytes, body((*API).submitBatch)},
	{"GET", wire.PathBatches, Scoped, readOrderScope, 0, (*API).batches},
	{"GET", wire.PathBatches + "/{submitter}/{id}", Scoped, readOrderScope, 0, (*API).batch},
	{"POST", wire.PathBatches + "/{submitter}/{id}/cancel", Scoped, orderScope, smallBody, (*API).cancelBatch},
	{"POST", wire.PathBatchLookup, Scoped, readOrderScope, wire.MaxBatchLookup * 256, body((*API).lookUpBatches)},
	{"GET", wire.PathReleases, Scoped, readOrderScope, 0, (*API).releases},
	{"POST", wire.PathOrderClaim, Machine, nil, claimBody, (*API).claimOrder},
	{"POST", wire.PathOrderRenew, Machine, nil, tinyBody, (*API).renewOrder},
	{"POST", wire.PathOrderState, Machine, nil, smallBody, (*API).reportOrder},

	{"GET", wire.PathAudit, Scoped, readScope, 0, (*API).audit},
	{"GET", wire.PathAuditHead, Scoped, readScope, 0, (*API).auditHead},

	{"POST", wire.PathPersons, Owner, nil, smallBody, body((*API).invite)},
	{"GET", wire.PathPersons, Person, nil, 0, (*API).persons},
	{"GET", wire.PathPersons + "/{name}", Person, nil, 0, (*API).person},
	{"DELETE", wire.PathPersons + "/{name}", Owner, nil, smallBody, (*API).removePerson},
	{"POST", wire.PathPersons + "/{name}/lock", Owner, nil, smallBody, (*API).lockPerson},
	{"POST", wire.PathPersons + "/{name}/unlock", Owner, nil, smallBody, (*API).unlockPerson},
	{"POST", wire.PathPersons + "/{name}/unlock-since", Owner, nil, smallBody, body((*API).unlockSince)},
	{"POST", wire.PathPersons + "/{name}/role", Owner, nil, smallBody, body((*API).setRole)},
	{"POST", wire.PathPersons + "/{name}/access", Owner, nil, adminBody, body((*API).setAccess)},
	{"POST", wire.PathPersons + "/{name}/keys", Person, nil, adminBody, body((*API).addKey)},
	{"DELETE", wire.PathPersons + "/{name}/keys/{fingerprint}", Person, nil, smallBody, (*API).removeKey},
	{"GET", wire.PathTokens, Person, nil, 0, (*API).tokens},
	{"POST", wire.PathTokens, Person, nil, smallBody, body((*API).createToken)},
	{"DELETE", wire.PathTokens + "/{name}", Person, nil, smallBody, (*API).deleteToken},
}

// listCompression is a level of gzip. The rows of a list are so alike that a fast level suffices.
const listCompression = 2

// Handler serves all routes and the web pages.
func (a *API) Handler() http.Handler { return a.handler(func(*Route) bool { return true }, a.Pages) }

// MachineHandler serves the routes for machines. The mutual TLS listener uses it.
func (a *API) MachineHandler() http.Handler {
	return a.handler(func(rt *Route) bool { return rt.Who == Machine || rt.Who == Sleeper || rt.Path == wire.PathHealthz }, nil)
}

func (a *API) handler(serves func(*Route) bool, pages map[string]http.Handler) http.Handler {
	mux := http.NewServeMux()
	compress, _ := gzhttp.NewWrapper(gzhttp.CompressionLevel(listCompression), gzhttp.EnableZstd(false)) // the options are valid
	var checkIn http.Handler
	for i := range Routes {
		rt := &Routes[i]
		if !serves(rt) {
			continue
		}

		h := a.serve(rt)
		if wire.IsCompressible(rt.Method, rt.Path) {
			h = compress(h)
		}

		mux.Handle(rt.Method+" "+rt.Path, h)
		if rt.Path == wire.PathCheckIn {
			checkIn = h
		}
	}

	for pattern, page := range pages {
		mux.Handle(pattern, a.whole(page))
	}

	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		a.metrics.unknown.Inc()
		a.metrics.refusals.WithLabelValues(wire.CodeNotFound).Inc()
		abandonBody(w, r)
		writeError(w, http.StatusNotFound, wire.ErrorDetail{Code: wire.CodeNotFound, Message: "no such path"})
	})

	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// If a request has both Transfer-Encoding and Content-Length, net/http uses the first and hides the
		// second. If a proxy in front of the plane used the length instead, the next bytes on this connection
		// can belong to the request of another client (RFC 9112, 6.1). Therefore, close the connection after
		// every chunked request. Fleet's own programs never send chunked requests.
		if len(r.TransferEncoding) > 0 {
			w.Header()["Connection"] = closeHeader
		}
		// Fast path: nearly all requests are machine check-ins, so handle them without a route lookup.
		if r.Method == http.MethodPost && r.URL.Path == wire.PathCheckIn {
			checkIn.ServeHTTP(w, r)
			return
		}
		mux.ServeHTTP(w, r)
	})
}

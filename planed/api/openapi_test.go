package api

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"reflect"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/getkin/kin-openapi/openapi3"

	"fleet.example/fleet/contrib/test/golden"
	"fleet.example/fleet/contrib/test/knownvalues"
	"fleet.example/fleet/core/protocol/wire"
)

func TestOpenAPIDescribesEveryRoute(t *testing.T) {
	doc, types := emptyDocument(), schemas{}
	for _, rt := range Routes {
		o, ok := operations[rt.Method+" "+rt.Path]
		if !ok {
			t.Fatalf("add %s %s to operations_test.go", rt.Method, rt.Path)
		}
		doc.AddOperation(rt.Path, rt.Method, o.describe(rt, types))
	}

	if len(operations) != len(Routes) {
		t.Errorf("operations_test.go describes %d routes, but the plane has %d", len(operations), len(Routes))
	}

	doc.Components.Responses["Error"].Value.Content = types.content(wire.Error{})
	doc.Components.Schemas = openapi3.Schemas(types)
	want, err := json.MarshalIndent(doc, "", "  ")
	must(t, err)
	golden.File(t, "openapi.json", string(want)+"\n")
	loaded, err := openapi3.NewLoader().LoadFromData(want)
	must(t, err)
	must(t, loaded.Validate(t.Context()))
}

func emptyDocument() *openapi3.T {
	bearer := func(text string) *openapi3.SecuritySchemeRef {
		return &openapi3.SecuritySchemeRef{Value: &openapi3.SecurityScheme{Type: "http", Scheme: "bearer", Description: text}}
	}
	failure := openapi3.NewResponse().WithDescription("A refusal or a failure. Repeat a request that got 429 or 503 after the time in Retry-After.")
	failure.Headers = openapi3.Headers{"Retry-After": {Value: &openapi3.Header{
		Description: "Seconds to wait.", Schema: openapi3.NewIntegerSchema().NewRef()}}}

	return &openapi3.T{
		OpenAPI: "3.0.3",
		Info: &openapi3.Info{Title: "fleet control plane", Version: "1", License: &openapi3.License{Name: "Apache-2.0"},
			Description: "Ignore unknown fields in answers, and expect more values than x-extensible-enum lists. An older plane may omit required fields that were added later. " +
				"The plane refuses unknown fields in requests from people, and ignores them in requests from machines."},
		Components: &openapi3.Components{
			Responses: openapi3.ResponseBodies{"Error": {Value: failure}},
			SecuritySchemes: openapi3.SecuritySchemes{
				"session": bearer("A person's login session."),
				"token":   bearer("An automation token from `fleet token create`."),
				"machine": bearer("`ID.SECRET` of a machine. On the listener for mutual TLS, the client certificate identifies the machine instead."),
				"poll":    bearer("The poll secret of a request for approval."),
				"gate": {Value: &openapi3.SecurityScheme{
					Type:        "apiKey",
					In:          "header",
					Name:        wire.HeaderGate,
					Description: "The gate token, if the plane has one. A machine that joins can send the join token of its image or admission.",
				}},
			},
		},
	}
}

var pathParameter = regexp.MustCompile(`\{(\w+)\}`)

func (o operation) describe(rt Route, types schemas) *openapi3.Operation {
	out := &openapi3.Operation{OperationID: o.id, Summary: o.summary, Responses: &openapi3.Responses{}}
	describeCaller(rt, out)
	for _, m := range pathParameter.FindAllStringSubmatch(rt.Path, -1) {
		out.AddParameter(openapi3.NewPathParameter(m[1]).WithSchema(openapi3.NewStringSchema()))
	}

	for _, name := range o.parameters {
		p := openapi3.NewQueryParameter(name)
		if strings.HasPrefix(name, "Fleet-") {
			p = openapi3.NewHeaderParameter(name)
		}
		out.AddParameter(p.WithDescription(parameters[name]).WithSchema(openapi3.NewStringSchema()).WithRequired(name == "request"))
	}

	if o.request != nil {
		out.RequestBody = &openapi3.RequestBodyRef{Value: &openapi3.RequestBody{
			Required: true, Description: fmt.Sprintf("At most %d bytes.", rt.MaxBody), Content: types.content(o.request)}}
	}

	out.AddResponse(http.StatusOK, openapi3.NewResponse().WithDescription("Success.").WithContent(types.content(o.answer)))
	if rt.Path == wire.PathCheckIn {
		describeShortCheckIn(out)
	}

	out.Responses.Set("default", &openapi3.ResponseRef{Ref: "#/components/responses/Error"})
	return out
}

func describeShortCheckIn(out *openapi3.Operation) {
	out.Description = "A request without Fleet-Check is a short check. Its body is `RUN N MARK TIME DIGEST`: N and TIME (Unix milliseconds) in base 36, " +
		"and the first 6 bytes of the SHA-256 of the full body in base64url. Send it only after an answer with `short`."
	out.RequestBody.Value.Content["text/plain"] = openapi3.NewMediaType()
	noNews := openapi3.NewResponse().WithDescription("The short check is accepted, and the plane has no news.")
	noNews.Headers = openapi3.Headers{wire.HeaderCheckIn: {Value: &openapi3.Header{
		Description: "`MACHINE GENERATION MARK TIME INTERVAL MIN_GAP [TEST_FLOOR]`: the last 4 characters of the machine's ID, " +
			"GENERATION and TIME (Unix milliseconds) in base 36, and the last three in seconds.",
		Schema: openapi3.NewStringSchema().NewRef()}}}
	out.AddResponse(http.StatusNoContent, noNews)
	out.AddResponse(http.StatusResetContent, openapi3.NewResponse().WithDescription("The short check is ignored. Send the full check at once."))
}

func describeCaller(rt Route, out *openapi3.Operation) {
	tag, anyOf := "people", openapi3.SecurityRequirements{{"session": {}}}
	switch rt.Caller {
	case Public:
		tag, anyOf = "public", anyOf[:0]
	case Machine, UngatedMachine:
		tag, anyOf[0] = "machines", openapi3.SecurityRequirement{"machine": {}}
	case Enrolling:
		if tag, anyOf[0] = "machines", (openapi3.SecurityRequirement{}); rt.Path == wire.PathEnrollPoll {
			anyOf[0].Authenticate("poll")
		}
		if rt.Path == wire.PathEnrollImage {
			anyOf[0].Authenticate("machine")
		}
	case Owner:
		out.Description = "Only for owners."
	case Scoped:
		out.Description = "A token needs the scope " + strings.Join(rt.Scopes, " or ") + "."
		fallthrough
	case SessionOrToken:
		anyOf = append(anyOf, openapi3.SecurityRequirement{"token": {}})
	}

	if rt.Caller.needsGateToken() {
		anyOf[0].Authenticate("gate")
	}
	out.Tags, out.Security = []string{tag}, &anyOf
}

func (all schemas) content(body any) openapi3.Content {
	if m, ok := body.(media); ok {
		return openapi3.Content{string(m): openapi3.NewMediaType()}
	}
	return openapi3.NewContentWithJSONSchemaRef(all.of(reflect.TypeOf(body)))
}

// strictDocument returns the published document, changed so that an undescribed field or state is an error.
var strictDocument = sync.OnceValues(func() (*openapi3.T, error) {
	doc, err := openapi3.NewLoader().LoadFromData([]byte(OpenAPI))
	if err != nil {
		return nil, err
	}

	for _, s := range doc.Components.Schemas {
		s.Value.AdditionalProperties.Has = new(false)
		for name, field := range s.Value.Properties {
			if name != "code" { // machines and their plugins choose codes too
				field.Value.Enum, _ = field.Value.Extensions[knownvalues.Keyword].([]any)
			}
		}
	}

	return doc, nil
})

// matchOpenAPI compares a successful request and its answer with the published document.
// world.do calls it for each request.
func matchOpenAPI(t testing.TB, r *http.Request, body string, rec *httptest.ResponseRecorder) {
	t.Helper()
	route := r.Pattern
	if route == "" { // a check-in does not go through the router
		route = r.Method + " " + r.URL.Path
	}

	if _, known := operations[route]; !known || rec.Code != http.StatusOK || rec.Body.Len() > 16<<10 {
		return
	}

	doc, err := strictDocument()
	must(t, err)
	method, path, _ := strings.Cut(route, " ")
	o := doc.Paths.Value(path).GetOperation(method)

	match := func(part string, c openapi3.Content, text []byte) {
		if m := c["application/json"]; m != nil {
			var v any
			must(t, json.Unmarshal(text, &v))
			if err := m.Schema.Value.VisitJSON(v); err != nil {
				t.Errorf("the %s of %s differs from openapi.json: %.300s", part, route, err)
			}
		}
	}

	match("answer", o.Responses.Status(http.StatusOK).Value.Content, rec.Body.Bytes())
	// Do not validate the requests of fuzz tests and machines. The plane tolerates more than the document allows:
	// null values, and unknown fields and parameters from a machine.
	if strings.HasPrefix(t.Name(), "Fuzz") || o.Tags[0] == "machines" {
		return
	}
	if o.RequestBody != nil {
		match("request", o.RequestBody.Value.Content, []byte(body))
	}

	for name := range r.URL.Query() {
		if o.Parameters.GetByInAndName("query", name) == nil {
			t.Errorf("openapi.json lacks the parameter %q of %s", name, route)
		}
	}
}

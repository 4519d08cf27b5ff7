package apidocs

// A SecurityScheme is a way in which a caller proves who it is.
type SecurityScheme struct {
	Name        string `json:"-"`
	Type        string `json:"type"`
	Scheme      string `json:"scheme,omitempty"`
	Description string `json:"description"`
}

// SecuritySchemes lists the schemes that the API accepts. A cluster without permissions needs none.
//
// Keep bearer after basic. Some clients that are generated from the OpenAPI document put their one secret into each
// scheme in turn, and send only the last.
func SecuritySchemes() []SecurityScheme {
	return []SecurityScheme{
		{"basic", "http", "basic", "The auth token as the password, as Terraform sends it. The user name is ignored."},
		{"bearer", "http", "bearer", "The auth token of a principal in the permissions file. This is the usual way."},
		{"certificate", "mutualTLS", "", "A client certificate whose common name is in the permissions file."},
	}
}

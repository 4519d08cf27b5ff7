package wire

// TerraformLock describes the lock on a Terraform state, as Terraform and OpenTofu send it. Their other fields are
// ignored.
type TerraformLock struct {
	// The id that Terraform generates for each lock. In an answer about another client's lock, it also says who holds
	// that lock, and for how long.
	ID string `json:"ID"`
	// What Terraform does under the lock, such as OperationTypeApply.
	Operation string `json:"Operation"`
	// User and host.
	Who string `json:"Who"`
}

// LimitTerraformState is the name of the Limit on the size of a Terraform state. No flag sets it.
const LimitTerraformState = "terraform-state"

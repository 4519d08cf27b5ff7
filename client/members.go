package client

import (
	"context"
	"errors"
	"net/http"
	"net/url"

	"fencepost/client/internal/call"
	"fencepost/httpapi/wire"
)

// This file has the calls that read the cluster's status, and change its members or its leader.

// Cluster returns the status of the cluster and its nodes. The client also learns the members from it,
// and can then fail over to nodes that were not passed to [New].
func (c *Client) Cluster(ctx context.Context) (*ClusterStatus, error) {
	req := call.Get("/v1/cluster", nil)
	status := new(ClusterStatus)
	answer, err := c.do(ctx, "get cluster", &req, status)
	if err != nil {
		return nil, err
	}
	// In the background, add the listed members to the client's endpoints, if they answer at their addresses.
	tasks := c.caller.Tasks
	tasks.Start(func() { c.caller.Discovery.VerifyMembers(tasks.Context(), answer.URL, status) })
	return status, nil
}

// Transfer makes the member with this name the leader, or the most up-to-date member if the name is empty.
// It returns the name of the new leader.
//
// It returns [ErrNotFound] if no member has this name, and an *[Error] with [CodeNotEligible] if that member
// can't lead now. If you repeat a Transfer without a name after [ErrUnknown], the leader may change once more.
func (c *Client) Transfer(ctx context.Context, to string) (leader string, err error) {
	req := call.Post("/v1/cluster/transfer")
	var r wire.Transferred
	_, err = c.post(ctx, "transfer leadership", &req, wire.TransferRequest{To: to}, &r)
	return r.Leader, err
}

// RemoveMember removes a node from the cluster. It returns [ErrNotFound] if no member has this name, and
// [ErrQuorum] if the remaining healthy voters would not be a majority. force skips that check,
// but even with force, the last voter can't be removed.
func (c *Client) RemoveMember(ctx context.Context, name string, force bool) error {
	query := url.Values{}
	if force {
		query.Set("force", "true")
	}
	path := call.WithQuery("/v1/cluster/members/"+call.Escape(name), query)
	// Ambiguous404: a 404 for a retry does not prove that nothing was changed, since an earlier attempt may have removed
	// the member. So after an attempt without an answer, a 404 gives an unknown outcome with ErrNotFound as Last.
	req := call.Request{Method: http.MethodDelete, Path: path, Ambiguous404: true}
	_, err := c.do(ctx, "remove member "+name, &req, new(wire.MemberRemoved))
	if o, ok := errors.AsType[*OutcomeError](err); ok && o.Unknown && errors.Is(o.Last, ErrNotFound) {
		return nil // an earlier attempt may have removed it, and now there is no such member
	}
	return err
}

// Join adds a node to the cluster, or corrects its addresses. A node normally joins by itself, through one
// of its configured peers. Use Join if none of those is a member.
func (c *Client) Join(ctx context.Context, node JoinRequest) error {
	req := call.Post("/v1/cluster/members")
	_, err := c.post(ctx, "join "+node.Name, &req, node, new(wire.Joined))
	return err
}

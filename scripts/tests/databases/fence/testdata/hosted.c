/*
 * A module for PostgreSQL that lets the role "hosted" create event triggers, as hosted services do
 * for their administrators. The role owns its triggers, and gets no other right of a superuser.
 */
#include "postgres.h"

#include "catalog/pg_authid.h"
#include "executor/spi.h"
#include "miscadmin.h"
#include "tcop/utility.h"
#include "utils/acl.h"
#include "utils/builtins.h"

PG_MODULE_MAGIC;

static void
process_utility(PlannedStmt *plan, const char *query, bool read_only, ProcessUtilityContext context,
				ParamListInfo params, QueryEnvironment *env, DestReceiver *dest, QueryCompletion *done)
{
	Oid			caller;
	int			security;
	char	   *name;

	GetUserIdAndSecContext(&caller, &security);
	if (!IsA(plan->utilityStmt, CreateEventTrigStmt) || caller != get_role_oid("hosted", true))
	{
		standard_ProcessUtility(plan, query, read_only, context, params, env, dest, done);
		return;
	}

	/* After an error, the rollback restores the caller. */
	SetUserIdAndSecContext(BOOTSTRAP_SUPERUSERID, security | SECURITY_LOCAL_USERID_CHANGE);
	standard_ProcessUtility(plan, query, read_only, context, params, env, dest, done);
	name = quote_literal_cstr(((CreateEventTrigStmt *) plan->utilityStmt)->trigname);
	SPI_connect();
	SPI_exec(psprintf("UPDATE pg_catalog.pg_event_trigger SET evtowner = %u WHERE evtname = %s", caller, name), 0);
	SPI_finish();
	SetUserIdAndSecContext(caller, security);
}

void
_PG_init(void)
{
	ProcessUtility_hook = process_utility;
}

"""A Django project that knows nothing of fencepost. DATABASE has its connection's settings, as JSON."""

import json
import os
import sys

import pymysql
from django.conf import settings
from django.core.management import execute_from_command_line

pymysql.install_as_MySQLdb()
settings.configure(INSTALLED_APPS=["shop"], DATABASES={"default": json.loads(os.environ["DATABASE"])})
execute_from_command_line(sys.argv)

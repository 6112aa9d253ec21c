"""gunicorn's configuration for gevent with `--preload`, which Django's connections need."""

from gevent import monkey

monkey.patch_all()

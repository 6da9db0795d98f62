"""Django's settings. What differs between installations comes from `.env`."""

import os

STORE_NAME = os.environ["STORE_NAME"]
SECRET_KEY = os.environ["SECRET_KEY"]
# The dot also allows subdomains, such as the host name of a clone.
ALLOWED_HOSTS = ["." + os.environ["STORE_HOST"]]
SECURE_PROXY_SSL_HEADER = ("HTTP_X_FORWARDED_PROTO", "https")

INSTALLED_APPS = ["store"]
MIDDLEWARE = ["django.middleware.common.CommonMiddleware"]
ROOT_URLCONF = "store.urls"
TEMPLATES = [{"BACKEND": "django.template.backends.django.DjangoTemplates", "APP_DIRS": True}]
TIME_ZONE = "UTC"
USE_I18N = False

DATABASES = {
    "default": {
        "ENGINE": "django.db.backends.postgresql",
        "HOST": "db",
        "NAME": "store",
        "USER": "store",
        "PASSWORD": os.environ["POSTGRES_PASSWORD"],
    }
}
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
REDIS_URL = "redis://redis"
MEDIA_ROOT = "/uploads"

# Without DEBUG, Django prints no exception. A failed release shows this output.
LOGGING = {
    "version": 1,
    "disable_existing_loggers": False,
    "handlers": {"console": {"class": "logging.StreamHandler"}},
    "loggers": {"django": {"handlers": ["console"], "level": "ERROR"}},
}

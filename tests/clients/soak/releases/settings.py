
import campaign

campaign.log_start()
MIDDLEWARE.insert(0, "campaign.middleware")  # noqa: F821 (this is appended to the example's settings)
